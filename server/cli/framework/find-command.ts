/** Finds the command in a command line, wherever the flags are, and suggests commands for unknown words. */

import { commands } from '../commands/index.js'
import type { Command } from './command.js'
import { COMMANDS_ELSEWHERE } from './foreign-aliases.js'
import { nearest } from './suggest.js'

export interface Found {
  readonly command: Command
  /** The arguments without the command's name. */
  readonly rest: readonly string[]
}

/** Matches the longest command name formed by the first positional arguments. */
export function find(argv: readonly string[]): Found | null {
  const places = wordsOf(argv)
  for (const count of [3, 2, 1]) {
    const taken = places.slice(0, count)
    const name = taken.map((at) => argv[at]).join(' ')
    const command = taken.length === count ? commands.find((one) => one.name === name || one.alias === name) : undefined
    if (command !== undefined) return { command, rest: argv.filter((_, at) => !taken.includes(at)) }
  }
  return null
}

/** The first three positional arguments, which may name a command. */
export function namingWords(argv: readonly string[]): readonly string[] {
  return wordsOf(argv).map((at) => argv[at]!)
}

function wordsOf(argv: readonly string[]): readonly number[] {
  const places: number[] = []
  for (let at = 0; at < argv.length && argv[at] !== '--' && places.length < 3; at++) {
    const word = argv[at]!
    if (!word.startsWith('-') || word === '-') places.push(at)
    else if (takesValue(word)) at++
  }
  return places
}

/** Whether the next argument is this flag's value. A flag name is either boolean in all commands or in none. */
function takesValue(word: string): boolean {
  const name = word.slice(2)
  const flag = commands.find(({ flags }) => Object.hasOwn(flags, name))?.flags[name]
  return word.startsWith('--') && flag !== undefined && flag.type !== 'boolean'
}

export const groupOf = (word: string | undefined): readonly Command[] =>
  commands.filter(({ name }) => name.startsWith(`${word} `))

/** The distinct words that can follow `group` in a command name. */
export const nextWords = (group: string): readonly string[] => [
  ...new Set(groupOf(group).map(({ name }) => name.slice(group.length + 1).split(' ')[0]!)),
]

/** Joins the first two words if they name a nested group, such as `access key`. */
export function grouped(words: readonly string[]): readonly string[] {
  const two = words.slice(0, 2).join(' ')
  return groupOf(two).length > 0 ? [two, ...words.slice(2)] : words
}

/** Commands that the user may have meant by these words, if any. */
export function near([first = '', second = '', third = '']: readonly string[]): readonly string[] {
  if (groupOf(`${first} ${second}`).length > 0) return nearWithin(`${first} ${second}`, third)
  const names = commands.map(({ name }) => name)
  const groups = new Set(names.filter((name) => name.includes(' ')).map((name) => name.split(' ')[0]!))
  const meantGroups = nearest(first, groups)
  const within = meantGroups.flatMap((group) => nearWithin(group, second))
  if (within.length > 0) return within
  const single = nearest(
    first,
    names.filter((name) => !name.includes(' ')),
  )
  if (single.length > 0) return single
  const tails = names.filter((name) => name.endsWith(` ${first}`))
  if (tails.length > 0) return tails
  const known = elsewhere(first)
  return known.length > 0 ? known : meantGroups.filter((group) => group !== first)
}

function nearWithin(group: string, word: string): readonly string[] {
  const names = groupOf(group).map(({ name }) => name)
  const meant = nearest(word, nextWords(group)).map((tail) => `${group} ${tail}`)
  return meant.length > 0 ? meant : elsewhere(word).filter((name) => names.includes(name))
}

const elsewhere = (word: string) => (Object.hasOwn(COMMANDS_ELSEWHERE, word) ? COMMANDS_ELSEWHERE[word]! : [])
