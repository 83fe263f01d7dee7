/** Renders the command definitions: a section per command for cli.md, and tables of settings for configuration.md. */
import { commands, placeholder } from '@leasehold/server/cli'
import { listFlags } from '#server/cli/api/pagination.js'
import { withoutDefaults } from '#server/cli/commands/update/update.js'
import { clientFlags } from '#server/cli/flags/client.js'
import type { Command, Flag, Flags } from '#server/cli/framework/command.js'
import { usage } from '#server/cli/framework/help.js'
import { type Regions, table } from './markdown.js'

const CLIENT_FLAGS: readonly Flag[] = Object.values(clientFlags)
/** The first words of commands that have their own section in cli.md. */
const SECTIONS = ['lease', 'jobs', 'quota', 'pool', 'history', 'cluster', 'access', 'run']
/** The tables of `serve` in configuration.md, and the flags that each lists. The table `member` has all others. */
const SERVE_TABLES: Readonly<Record<string, RegExp>> = {
  etcd: /^etcd/,
  postgres: /^postgres/,
  security: /^(?:insecure|plain-http|(?:peer-)?tls-|access-|jwt-|allowed-hosts)/,
  gateway: /^(?:gateway-|trusted-proxies)/,
  limits: /^(?:audit-|disk-|state-|usage-|quota-)/,
  log: /^log-/,
}
/** More notes than this become a list. */
const PARAGRAPH_NOTES_MAX = 3

/** Flags that are described in one place, to which the sections of other commands link. */
export interface SharedFlags {
  readonly label: string
  readonly flags: Flags
}

const named = (name: string): Command => commands.find((command) => command.name === name)!
const flagsOf = (name: string): SharedFlags => ({
  label: `As in [\`${name}\`](#leasehold-${name.replaceAll(' ', '-')})`,
  flags: named(name).flags,
})
const asUpdate = ({ label, flags }: SharedFlags): SharedFlags => ({
  label: `${label}, but without defaults`,
  flags: withoutDefaults(flags),
})
const serveFlags = (table: string): SharedFlags => ({
  label: `As in [\`serve\`](configuration.md#${table})`,
  flags: named('serve').flags,
})

const LIST_FLAGS: SharedFlags = { label: '[List flags](#list-flags)', flags: listFlags }
/** Where a command's shared flags are described. The default is `LIST_FLAGS`. */
const SHARED_FLAGS: Readonly<Record<string, SharedFlags>> = {
  run: flagsOf('lease acquire'),
  'quota update': asUpdate(flagsOf('quota set')),
  'pool update': asUpdate(flagsOf('pool set')),
  recover: flagsOf('restore'),
  'recover quorum': flagsOf('restore'),
  'recover etcd': serveFlags('etcd'),
  'recover postgres': serveFlags('postgresql'),
}

const flagUsage = (name: string, flag: Flag): string =>
  flag.type === 'boolean' ? `--${name}` : `--${name} ${flag.choices?.join('|') ?? placeholder(flag)}`

const withoutClientFlags = (flags: Flags): [string, Flag][] =>
  Object.entries(flags).filter(([, flag]) => !CLIENT_FLAGS.includes(flag))

/** The flags that configuration.md does not list. */
const ownFlags = (command: Command): [string, Flag][] => (command.configurable ? [] : withoutClientFlags(command.flags))

/** The operands and the required flags. The table has all flags. */
export function synopsis(command: Command): string {
  const required = ownFlags(command)
    .filter(([name, flag]) => command.required?.includes(name) || flag.help.endsWith('(required)'))
    .map(([name, flag]) => flagUsage(name, flag))
  const [head, ...rest] = usage(command).split(/ (?=-- )/)
  return ['leasehold', head, ...required, ...rest].join(' ')
}

function description(summary: string, lines: readonly string[]): string {
  // A note continues on the next line unless it ends with a period.
  const notes = lines
    .map(withCodeSpans)
    .join('\n')
    .split(/(?<=\.)\n/)
  if (notes.length <= PARAGRAPH_NOTES_MAX) return [summary, ...notes].join('\n').trimEnd()
  return `${summary}\n\n${notes.map((note) => `- ${note.replaceAll('\n', '\n  ')}`).join('\n')}`
}

const commandRow = ([name, flag]: [string, Flag]): string[] => flagRow(name, flag, flag.env && code(flag.env))
const commandTable = (flags: [string, Flag][]): string => table(['flag', 'meaning'], flags.map(commandRow))

/** What `leasehold help COMMAND` prints, as Markdown. A flag whose row would equal that in `shared` is only named. */
export function commandSection(command: Command, shared = SHARED_FLAGS[command.name] ?? LIST_FLAGS): string {
  const sharedRows = new Set(Object.entries(shared.flags).map((entry) => commandRow(entry).join()))
  const { linked = [], described = [] } = Object.groupBy(ownFlags(command), (entry) =>
    sharedRows.has(commandRow(entry).join()) ? 'linked' : 'described',
  )
  const title = `leasehold ${command.name}`
  const summary = `${command.summary.replace(/^./, (first) => first.toUpperCase())}.`
  return [
    `### ${title}`,
    ...(synopsis(command) === title ? [] : [code(synopsis(command))]),
    description(withCodeSpans(summary), command.notes ?? []),
    ...(linked.length > 0 ? [`${shared.label}: ${linked.map(([name]) => code(`--${name}`)).join(', ')}.`] : []),
    ...(described.length > 0 ? [commandTable(described)] : []),
  ].join('\n\n')
}

/** One region per section, `other` for the remaining commands, and `list` for the flags of lists. */
export function commandRegions(): Regions {
  const sectionOf = ({ name }: Command) => SECTIONS.find((word) => word === name.split(' ')[0]) ?? 'other'
  const sections = [...SECTIONS, 'other'].map((section) => {
    const own = commands.filter((command) => sectionOf(command) === section)
    return [section, own.map((command) => commandSection(command)).join('\n\n')]
  })
  return { ...Object.fromEntries(sections), list: commandTable(withoutClientFlags(listFlags)) }
}

const code = (text: unknown): string => `\`${text}\``
/** Without code spans, Markdown would turn some of these into links or dashes. */
const withCodeSpans = (text: string): string =>
  text.replaceAll(/\{".*\}|"([^"]+)"|--[a-z-]+|https?:\/\/|LEASEHOLD_\w+|~\/\.\w+/g, (all, quoted?: string) =>
    code(quoted ?? all),
  )

function flagRow(name: string, flag: Flag, variable: string | undefined): string[] {
  // A default that is computed at run time is already at the end of the help.
  const fixed = flag.default === undefined || flag.default === '' ? '' : ` (default: ${code(flag.default)})`
  const meaning = withCodeSpans(flag.help) + (flag.many ? '; repeatable' : '') + fixed
  return [code(flagUsage(name, flag)) + (variable ? `<br>${variable}` : ''), meaning]
}

/** Shows a flag's variable only if it does not follow from the flag's name. */
function settingsTable(flags: Flags): string {
  const rows = Object.entries(flags).map(([name, flag]) => {
    if (flag.env === undefined) return flagRow(name, flag, '(no variable)')
    const isRegular = flag.env === `LEASEHOLD_${name.toUpperCase().replaceAll('-', '_')}`
    return flagRow(name, flag, isRegular ? undefined : code(flag.env))
  })
  return table(['flag', 'meaning'], rows)
}

export function settingRegions(): Regions {
  const serve = named('serve')
  const tableOf = (flag: string) => Object.entries(SERVE_TABLES).find(([, names]) => names.test(flag))?.[0] ?? 'member'
  const tables = ['member', ...Object.keys(SERVE_TABLES)].map((region) => {
    const flags = Object.entries(serve.flags).filter(([name]) => tableOf(name) === region)
    return [region, settingsTable(Object.fromEntries(flags))]
  })
  return { ...Object.fromEntries(tables), client: settingsTable(clientFlags) }
}
