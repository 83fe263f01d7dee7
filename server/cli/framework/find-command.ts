/** Finds the command in a command line, wherever the flags are, and suggests commands for unknown words. */

import { commands } from '../commands/index.js'
import type { Command } from './command.js'
import { FOREIGN_COMMANDS } from './foreign-aliases.js'
import { nearest } from './suggest.js'

export interface CommandMatch {
  readonly command: Command
  /** The arguments without the command's name. */
  readonly rest: readonly string[]
}

/** Matches the longest command name formed by the first positional arguments. */
export function findCommand(argv: readonly string[]): CommandMatch | null {
  const indexes = positionalIndexes(argv)
  for (const count of [3, 2, 1]) {
    const taken = indexes.slice(0, count)
    const name = taken.map((at) => argv[at]).join(' ')
    const command = taken.length === count ? commands.find((one) => one.name === name || one.alias === name) : undefined
    if (command !== undefined) return { command, rest: argv.filter((_, at) => !taken.includes(at)) }
  }
  return null
}

/** The first three positional arguments, which may name a command. */
export function commandWords(argv: readonly string[]): readonly string[] {
  return positionalIndexes(argv).map((at) => argv[at]!)
}

function positionalIndexes(argv: readonly string[]): readonly number[] {
  const indexes: number[] = []
  for (let at = 0; at < argv.length && argv[at] !== '--' && indexes.length < 3; at++) {
    const word = argv[at]!
    if (!word.startsWith('-') || word === '-') indexes.push(at)
    else if (takesValue(word)) at++
  }
  return indexes
}

/** Whether the next argument is this flag's value. A flag name is either boolean in all commands or in none. */
function takesValue(word: string): boolean {
  const name = word.slice(2)
  const flag = commands.find(({ flags }) => Object.hasOwn(flags, name))?.flags[name]
  return word.startsWith('--') && flag !== undefined && flag.type !== 'boolean'
}

export const commandsInGroup = (word: string | undefined): readonly Command[] =>
  commands.filter(({ name }) => name.startsWith(`${word} `))

/** The distinct words that can follow `group` in a command name. */
export const nextWords = (group: string): readonly string[] => [
  ...new Set(commandsInGroup(group).map(({ name }) => name.slice(group.length + 1).split(' ')[0]!)),
]

/** Joins the first two words if they name a nested group, such as `access key`. */
export function joinNestedGroup(words: readonly string[]): readonly string[] {
  const two = words.slice(0, 2).join(' ')
  return commandsInGroup(two).length > 0 ? [two, ...words.slice(2)] : words
}

/** Commands that the user may have meant by these words, if any. */
export function suggestCommands([first = '', second = '', third = '']: readonly string[]): readonly string[] {
  if (commandsInGroup(`${first} ${second}`).length > 0) return suggestInGroup(`${first} ${second}`, third)
  const names = commands.map(({ name }) => name)
  const groups = new Set(names.filter((name) => name.includes(' ')).map((name) => name.split(' ')[0]!))
  const similarGroups = nearest(first, groups)
  const within = similarGroups.flatMap((group) => suggestInGroup(group, second))
  if (within.length > 0) return within
  const single = nearest(
    first,
    names.filter((name) => !name.includes(' ')),
  )
  if (single.length > 0) return single
  const tails = names.filter((name) => name.endsWith(` ${first}`))
  if (tails.length > 0) return tails
  const known = foreignAliases(first)
  return known.length > 0 ? known : similarGroups.filter((group) => group !== first)
}

function suggestInGroup(group: string, word: string): readonly string[] {
  const names = commandsInGroup(group).map(({ name }) => name)
  const similar = nearest(word, nextWords(group)).map((tail) => `${group} ${tail}`)
  return similar.length > 0 ? similar : foreignAliases(word).filter((name) => names.includes(name))
}

const foreignAliases = (word: string) => (Object.hasOwn(FOREIGN_COMMANDS, word) ? FOREIGN_COMMANDS[word]! : [])
