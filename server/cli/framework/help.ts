/** Renders help from the command definitions, so that it always matches what is parsed. */
import { type Command, type Flag, type Operand, placeholder } from './command.js'

/** Lists the given commands: all of them, or those of `group`. */
export function overview(commands: readonly Command[], group = ''): string {
  const width = Math.max(...commands.map((command) => usage(command).length))
  const lines = commands.map((command) => `  ${usage(command).padEnd(width)}  ${command.summary}`)
  return [
    `usage: leasehold ${group === '' ? '' : `${group} `}COMMAND [FLAGS]`,
    '',
    ...lines,
    '',
    '"leasehold help COMMAND" shows the flags of a command. Durations: 250ms, 10s, 1.5m, 2h, 7d.',
    'Exit codes: 0 success, 1 rejected, 2 usage error, 3 server unreachable or temporarily unavailable.',
    '',
  ].join('\n')
}

export function commandHelp(command: Command): string {
  const flags = Object.entries(command.flags)
  const heads = flags.map(([key, flag]) => (flag.type === 'boolean' ? `--${key}` : `--${key} ${placeholder(flag)}`))
  const width = Math.max(0, ...heads.map((head) => head.length))
  const lines = flags.map(([, flag], at) => `  ${heads[at]?.padEnd(width)}  ${describeFlag(flag)}`)
  return [
    `usage: leasehold ${usage(command)}${flags.length > 0 ? (command.takesCommand ? '   (flags before --)' : ' [FLAGS]') : ''}`,
    '',
    `${command.summary[0]?.toUpperCase()}${command.summary.slice(1)}.`,
    ...(command.notes ?? []),
    ...(lines.length > 0 ? ['', ...lines] : []),
    '',
  ].join('\n')
}

export function usage(command: Command): string {
  const operands = command.operands.map(formatOperand)
  return [command.name, ...operands, ...(command.takesCommand ? ['-- CMD [ARG...]'] : [])].join(' ')
}

function formatOperand({ name, optional, many }: Operand): string {
  if (many) return `${name}...`
  return optional ? `[${name}]` : name
}

function describeFlag(flag: Flag): string {
  const extras = [
    ...(flag.choices ? [flag.choices.join(' | ')] : []),
    ...(flag.default === undefined || flag.default === '' ? [] : [`default ${flag.default}`]),
    ...(flag.env === undefined ? [] : [flag.env]),
  ]
  return extras.length > 0 ? `${flag.help} [${extras.join('; ')}]` : flag.help
}
