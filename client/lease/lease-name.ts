/**
 * Derives a valid lease name from any string. The algorithm must never change: two versions that disagreed on a name
 * would both get the lock.
 */

import { createHash } from 'node:crypto'
import { describe } from '@leasehold/protocol/core'
import { invalidArgument } from '../errors.js'

/** With the separator and the hash, a name has at most 128 characters. */
const READABLE_CHARS_MAX = 95
const HASH_DIGITS = 32

/**
 * Turns any string, such as a URL or an email address, into a valid lease name. The name is one segment of at most 128
 * characters, which leaves 127 for a prefix. Different strings get different names. Case and Unicode are not
 * normalized, so `Ann@example.com` and `ann@example.com` are different locks.
 *
 * The result is the same in every version: the runs of `A-Z a-z 0-9 . _ @` in the text, joined with `-` and cut to 95
 * characters, then `:` and the first 32 lowercase hex digits of the SHA-256 of the text in UTF-8. A lone
 * surrogate is hashed as its three bytes (WTF-8).
 *
 * @throws {@link LeaseholdError} `INVALID_ARGUMENT` if `text` is not a string.
 * @example
 * ```ts
 * await using lease = await client.acquire(`crawl/${leaseName('https://example.com/?page=2')}`)
 * ```
 */
export function leaseName(text: string): string {
  if (typeof text !== 'string') throw invalidArgument(`text must be a string, not ${describe(text)}`)
  return `${readablePart(text)}:${sha256(text).slice(0, HASH_DIGITS)}`
}

function readablePart(text: string): string {
  let readable = ''
  for (const [run] of text.matchAll(/[A-Za-z0-9._@]+/g)) {
    readable += readable === '' ? run : `-${run}`
    if (readable.length >= READABLE_CHARS_MAX) break
  }
  return readable.slice(0, READABLE_CHARS_MAX)
}

/** Hashes a lone surrogate as its own three bytes (WTF-8). Node would replace it with U+FFFD, and names would collide. */
function sha256(text: string): string {
  const hash = createHash('sha256')
  let from = 0
  for (const { index } of text.matchAll(/\p{Surrogate}/gu)) {
    const unit = text.charCodeAt(index)
    hash.update(text.slice(from, index))
    hash.update(Uint8Array.of(0xe0 | (unit >> 12), 0x80 | ((unit >> 6) & 0x3f), 0x80 | (unit & 0x3f)))
    from = index + 1
  }
  return hash.update(text.slice(from)).digest('hex')
}
