/**
 * Finds text that an editor or an environment file has left in a setting. The path of a data directory is still valid with
 * it, so `serve` would create it, and start an empty cluster that grants every lease again. A file to read fails anyway.
 */
import { existsSync } from 'node:fs'
import { dirname } from 'node:path'
import { secretlessPath } from '@leasehold/protocol'

const STRAY_TEXT: readonly (readonly [pattern: RegExp, description: string])[] = [
  [/\r/, 'a carriage return, as from Windows line endings'],
  // Some scripts and emoji need the two joiners.
  [/(?![\u200C\u200D])[\p{Cc}\p{Cf}]/u, 'an invisible character'],
  [/\s(#(?!\d)|;)|[#;]\s/, 'a comment'],
  [/^["'`‘’“”„]|["`“”]|['‘’]$/, 'quotes'],
  [/^\s|\s$/, 'a space at its start or end'],
  [/LEASEHOLD_\w+=/, 'another variable, as from a missing line break'],
  [/^=|[;,\\]$/, 'punctuation at its start or end'],
  [/^~[\w-]*(\/|$)|^%[A-Za-z]\/|\$[A-Za-z_{(]/, 'a variable or ~ that was not expanded'],
]

/** Returns null if the path is plausible or exists, and otherwise a message that is meant to follow the flag's name. */
export function checkStrayText(path: string): string | null {
  const missing = missingPart(path)
  const description = describe(missing) ?? (missing !== '' && isCommentAfterPath(path) ? 'a comment' : undefined)
  if (description === undefined) return null
  return `contains ${description}, and no such directory exists: ${quote(secretlessPath(path))}. Correct the value, or create the directory first`
}

/** For a value that may be any text. Returns null or a warning, which does not quote the value. */
export function strayTextWarning(text: string): string | null {
  const description = describe(text)
  return description === undefined ? null : `seems to contain ${description}; it is used as it is`
}

const describe = (text: string): string | undefined => STRAY_TEXT.find(([pattern]) => pattern.test(text))?.[1]

/** systemd turns `"state" #SSD` into `state#SSD`, which is an ordinary name unless `state` exists. */
function isCommentAfterPath(path: string): boolean {
  const [, before] = /^(.*[^/])#(?!\d)[^#/]*$/.exec(path) ?? []
  return before !== undefined && existsSync(before)
}

/** What follows the longest part of the path that exists. */
function missingPart(path: string): string {
  let existing = path
  while (!existsSync(existing) && dirname(existing) !== existing) existing = dirname(existing)
  // The working directory is not a part of the text.
  return existing === '.' && !/^\.(\/|$)/.test(path) ? path : path.slice(existing.length)
}

/** Also escapes the invisible characters that JSON leaves as they are. */
const quote = (path: string): string =>
  JSON.stringify(path).replace(/[\p{C}\u00A0]/gu, (one) => `\\u${one.codePointAt(0)!.toString(16).padStart(4, '0')}`)
