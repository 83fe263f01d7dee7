/** Runs a command line: finds the command, resolves its settings, runs it, and reports errors with an exit code. */

import { withoutSecrets } from '@leasehold/protocol'
import { commands } from '../commands/index.js'
import { printable, printableOutput } from '../io/output.js'
import { version } from '../version.js'
import { CliError, type Command, EXIT, type Io, UsageError } from './command.js'
import { tellCandidates } from './completion.js'
import { find, grouped, groupOf, namingWords, near } from './find-command.js'
import { helpOf, overview } from './help.js'
import { settle } from './settings.js'
import { meant } from './suggest.js'

const VARIABLES = commands.flatMap(({ flags }) => Object.values(flags).flatMap(({ env }) => env ?? []))

/** Returns the exit code. Throws only for bugs, never for user errors. */
export async function dispatch(argv: readonly string[], given: Io): Promise<number> {
  // Error messages echo the input, which may contain a pasted API key.
  const io: Io = {
    ...given,
    out: (text) => given.out(typeof text === 'string' ? printableOutput(text, given.color) : text),
    err: (text) => given.err(printableOutput(withoutSecrets(text), false)),
  }
  const first = argv[0]
  if (first === '--version' || first === 'version') return say(`leasehold ${version()}\n`, io)
  if (first === '__complete') {
    await tellCandidates(argv.slice(1), io)
    return EXIT.ok
  }
  if (first === 'help') return help(argv.slice(1), io)
  const end = argv.indexOf('--')
  const flags = end < 0 ? argv : argv.slice(0, end)
  const found = find(argv)
  if (flags.includes('--help') || flags.includes('-h')) {
    return found === null ? help(namingWords(argv), io) : say(helpOf(found.command), io)
  }
  return found === null ? unknown(namingWords(argv), io) : run(found.command, found.rest, io)
}

async function run(command: Command, argv: readonly string[], io: Io): Promise<number> {
  let json = false
  try {
    const { settings, operands, rest, warnings } = settle(command, argv, io.env, VARIABLES)
    for (const warning of warnings) io.err(`leasehold: ${warning}\n`)
    json = settings.json === true
    return (await command.run({ settings, operands, rest, io })) ?? EXIT.ok
  } catch (error) {
    if (error instanceof UsageError) {
      for (const problem of error.problems) io.err(`leasehold: ${printable(problem)}\n`)
      io.err(`Try "leasehold help ${command.name}".\n`)
      return EXIT.usage
    }
    if (!(error instanceof CliError)) throw error
    if (json && error.body !== undefined) io.out(`${JSON.stringify(error.body)}\n`)
    io.err(`leasehold: ${error.message}\n`)
    return error.exitCode
  }
}

/** Prints help for a command, for a group, or for all commands. */
function help(words: readonly string[], io: Io): number {
  const asked = words.filter((word) => !word.startsWith('-'))
  const found = find(asked)
  if (found !== null) return say(helpOf(found.command), io)
  const [group, ...more] = grouped(asked)
  if (group === undefined || group === 'help') return say(overview(commands), io)
  const listed = groupOf(group)
  return listed.length > 0 && more.length === 0 ? say(overview(listed, group), io) : unknown(asked, io)
}

/** Reports an unknown command with suggestions, or with the list of commands if there are none. */
function unknown(words: readonly string[], io: Io): number {
  const [group, second] = grouped(words)
  const listed = groupOf(group)
  const likely = second === undefined && listed.length > 0 ? [] : near(words)
  const name = grouped(words)
    .slice(0, listed.length > 0 ? 2 : 1)
    .join(' ')
  const what =
    group === undefined
      ? 'missing command'
      : listed.length > 0 && second === undefined
        ? `missing subcommand for "${group}"`
        : `unknown command "${name}"${meant(likely)}`
  const next = listed.length > 0 ? overview(listed, group) : overview(commands)
  io.err(`leasehold: ${what}\n${likely.length > 0 ? 'Try "leasehold help".\n' : `\n${next}`}`)
  return EXIT.usage
}

function say(text: string, io: Io): number {
  io.out(text)
  return EXIT.ok
}
