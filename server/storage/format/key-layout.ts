/**
 * Key layout of the volume. Most rows are stored under a one-byte live prefix, which one extra row records. A snapshot
 * can therefore be staged under another prefix and made live by rewriting that row.
 *
 *   00 'L'                          the live prefix
 *   live 'i'                        identity (must match the identity file)
 *   live 'm'                        superblock, rewritten in every batch
 *   live 'e' index                  log entries
 *   live 's' table 00 key           state rows
 *   live 'a' first seq              history segments
 *   live 'f' first seq              history index blocks: the names that appear in a range of segments
 *   03 'a' first seq                pages of the history archive, which outlasts snapshots
 *   03 'f' first seq                their indexes
 */
import { getU64, putU64 } from './bytes.js'

export const LIVE_KEY: Uint8Array = Buffer.from([0x00, 0x4c])
/** The live prefix of a new directory. */
export const FIRST_LIVE = 1
/** Versions before 0.4.0 neither read nor delete the rows under it. */
export const ARCHIVE_PREFIX = 3

export const KIND = { identity: 0x69, superblock: 0x6d, entry: 0x65, state: 0x73, segment: 0x61, block: 0x66 } as const

export type SeqKind = typeof KIND.entry | typeof KIND.segment | typeof KIND.block
export const SEQ_KEY_BYTES = 10

export function plainKey(live: number, kind: number): Uint8Array {
  return Buffer.from([live, kind])
}

/** Key of a log entry (by index), or of a segment or index block (by first sequence number). */
export function seqKey(live: number, kind: SeqKind, seq: number): Uint8Array {
  const key = Buffer.allocUnsafeSlow(SEQ_KEY_BYTES)
  key[0] = live
  key[1] = kind
  putU64(key, 2, seq)
  return key
}

export function seqOfKey(key: Uint8Array): number {
  return getU64(key, 2)
}

/** The key prefix shared by all rows of a table. */
export function tablePrefix(live: number, table: string): Uint8Array {
  if (table === '' || table.includes('\0')) throw new RangeError(`invalid table name "${table}"`)
  return Buffer.concat([Buffer.from([live, KIND.state]), Buffer.from(table, 'utf8'), Buffer.from([0])])
}

/** Exclusive upper bound of all keys of a kind. */
export function kindEnd(live: number, kind: number): Uint8Array {
  return Buffer.from([live, kind + 1])
}
