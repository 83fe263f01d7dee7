/** Renders help from the command definitions, so that it always matches what is parsed. */
import { type Command, type Flag, type Operand, placeholder } from './command.js'

const CONVENTIONS = [
  '"leasehold help COMMAND" shows the flags of a command. Durations: 250ms, 10s, 1.5m, 2h, 7d.',
  'Exit codes: 0 success, 1 rejected, 2 usage error, 3 server unreachable or unavailable, 4 output incomplete.',
]

/** The commands that a new user needs, in the order in which they are needed. */
const COMMON_COMMANDS = ['dev', 'serve', 'status', 'run', 'quota set', 'quota take', 'history', 'apply']

const GROUPS: Readonly<Record<string, string>> = {
  lease: 'acquire, inspect and revoke locks and semaphores',
  jobs: 'see whether jobs, leaders and partition groups work',
  quota: 'manage rate limits, allowances, plans and usage',
  pool: 'manage worker pools and shuffle shards',
  cluster: 'show, add and remove members',
  access: 'manage API keys and roles',
  recover: 'recover from a damaged directory, a lost quorum or a moved database',
}

function aligned(rows: readonly (readonly [string, string])[]): string[] {
  const width = Math.max(...rows.map(([head]) => head.length))
  return rows.map(([head, text]) => `  ${head.padEnd(width)}  ${text}`)
}

const commandLines = (commands: readonly Command[]): string[] =>
  aligned(commands.map((command) => [usage(command), command.summary]))

/** The help without a topic, on one screen: the common commands, the groups, and the names of the remaining commands. */
export function introduction(commands: readonly Command[]): string {
  const common = COMMON_COMMANDS.flatMap((name) => commands.filter((command) => command.name === name))
  const others = commands.filter(
    (command) => !common.includes(command) && !Object.hasOwn(GROUPS, command.name.split(' ')[0]!),
  )
  return [
    'usage: leasehold COMMAND [FLAGS]',
    '',
    'Common commands:',
    ...commandLines(common),
    '',
    'Groups of commands ("leasehold GROUP --help" lists one):',
    ...aligned(Object.entries(GROUPS)),
    '',
    `Other commands: ${others.map(({ name }) => name).join(', ')}`,
    '',
    '"leasehold help --all" lists every command.',
    ...CONVENTIONS,
    '',
  ].join('\n')
}

/** The commands of a group that is itself a command, such as `jobs`, to follow that command's help. */
export function subcommandHelp(commands: readonly Command[]): string {
  return commands.length === 0 ? '' : ['', 'Subcommands:', ...commandLines(commands), ''].join('\n')
}

/** Lists the given commands: all of them, or those of `group`. */
export function overview(commands: readonly Command[], group = ''): string {
  return [
    `usage: leasehold ${group === '' ? '' : `${group} `}COMMAND [FLAGS]`,
    '',
    ...commandLines(commands),
    '',
    ...CONVENTIONS,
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
    ...(flag.many ? ['repeatable'] : []),
    ...(flag.default === undefined || flag.default === '' ? [] : [`default ${flag.default}`]),
    ...(flag.env === undefined ? [] : [flag.env]),
  ]
  return extras.length > 0 ? `${flag.help} [${extras.join('; ')}]` : flag.help
}
