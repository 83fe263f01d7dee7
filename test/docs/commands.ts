/** Renders the command definitions: synopses for cli.md, and tables of settings for configuration.md. */
import { commands, placeholder } from '@leasehold/server/cli'
import { clientFlags } from '#server/cli/flags/client.js'
import type { Command, Flag, Flags } from '#server/cli/framework/command.js'
import { usage } from '#server/cli/framework/help.js'
import { type Regions, table, wrap } from './markdown.js'

const CLIENT_FLAGS: readonly Flag[] = Object.values(clientFlags)
/** The first words of commands that have their own section in cli.md. */
const SECTIONS = ['lease', 'quota', 'pool', 'history', 'cluster', 'access', 'run']
const NO_BREAK_SPACE = '\u00a0'

const flagUsage = (name: string, flag: Flag): string =>
  flag.type === 'boolean' ? `--${name}` : `--${name} ${flag.choices?.join('|') ?? placeholder(flag)}`

/** The command's usage and summary. It omits the flags that configuration.md lists. */
export function synopsis(command: Command): string {
  const own = Object.entries(command.flags)
    .filter(([, flag]) => !CLIENT_FLAGS.includes(flag))
    .map(([name, flag]) => {
      const required = command.required?.includes(name) || flag.help.endsWith('(required)')
      const text = required ? flagUsage(name, flag) : `[${flagUsage(name, flag)}]`
      return flag.many ? `${text}...` : text
    })
  const flags = command.configurable ? ['[FLAGS]'] : own
  const [head, ...rest] = usage(command).split(/ (?=-- )/)
  const parts = [...flags, ...rest].map((part) => part.replaceAll(' ', NO_BREAK_SPACE))
  const line = wrap(['leasehold', head, ...parts].join(' '), 4).replaceAll(NO_BREAK_SPACE, ' ')
  return `${line}\n  ${command.summary.replace(/^./, (first) => first.toUpperCase())}.`
}

/** One region per section, and `other` for the remaining commands. */
export function commandRegions(): Regions {
  const sectionOf = ({ name }: Command) => SECTIONS.find((word) => word === name.split(' ')[0]) ?? 'other'
  return Object.fromEntries(
    [...SECTIONS, 'other'].map((section) => {
      const synopses = commands.filter((command) => sectionOf(command) === section).map(synopsis)
      return [section, `\`\`\`text syntax\n${synopses.join('\n\n')}\n\`\`\``]
    }),
  )
}

const code = (text: unknown): string => `\`${text}\``
/** Without code spans, Markdown would turn some of these into links or dashes. */
const withCodeSpans = (text: string): string => text.replaceAll(/--[a-z-]+|https?:\/\/|LEASEHOLD_\w+/g, code)

function settingsTable(flags: Flags): string {
  const rows = Object.entries(flags).map(([name, flag]) => {
    const names = [flagUsage(name, flag), flag.env].filter((text) => text !== undefined)
    // A default that is computed at run time is already at the end of the help.
    const fixed = flag.default === undefined ? '' : ` (default: ${code(flag.default)})`
    return [names.map(code).join('<br>'), withCodeSpans(flag.help) + fixed]
  })
  return table(['flag, variable', 'meaning'], rows)
}

export function settingRegions(): Regions {
  const serve = commands.find(({ name }) => name === 'serve')!
  return { serve: settingsTable(serve.flags), client: settingsTable(clientFlags) }
}
