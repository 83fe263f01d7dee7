/**
 * Persists the state machine's tables. A row's value is the MessagePack array that its table encodes. Only changed rows
 * are written, and the digest is updated with them.
 */
import { PlainReader, packShared, unpack } from '@leasehold/protocol'
import type { StoredTable } from '../../machine/index.js'
import type { Volume, VolumeBatch } from '../../ports/index.js'
import { StorageError } from '../errors.js'
import type { Writer } from '../format/bytes.js'
import { KIND, kindEnd, plainKey, tablePrefix } from '../format/key-layout.js'
import { ROW_HEAD_BYTES, sealRow, verifyPacked } from '../format/rows.js'
import { Digest, toDigestTag } from './digest.js'

const KEY_BYTES_MAX = 1_024
const CHUNK_ROWS = 4_096

/** Rows also come from backups and snapshots, so a correct checksum does not make them safe to decode. */
const ROW_BOUNDS = { depthMax: 4, itemsMax: 65_536 } as const
const FLAT_BOUNDS = { depthMax: 1, itemsMax: 65_536 } as const
const plainReader = new PlainReader()

/**
 * Fast path for the usual state row, a flat array of simple values. Returns null for anything else. The general decoder
 * would take a sixth of the startup time with a million rows.
 */
export function readPlainRow(bytes: Uint8Array, from: number, to = bytes.length): readonly unknown[] | null {
  return plainReader.read(bytes, from, to, FLAT_BOUNDS)
}

export class StateTables {
  readonly #tables: readonly { readonly table: StoredTable; readonly prefix: Uint8Array }[]
  readonly #live: number
  digest: Digest

  constructor(tables: readonly StoredTable[], live: number) {
    this.#tables = tables.map((table) => ({ table, prefix: tablePrefix(live, table.name) }))
    if (new Set(tables.map((table) => table.name)).size < tables.length) throw new RangeError('duplicate table name')
    this.#live = live
    this.digest = new Digest()
  }

  /** Adds all changes since the last call to the batch. Their keys and values are allocated in `writer`. */
  stage(batch: VolumeBatch, writer: Writer): void {
    for (const { table, prefix } of this.#tables) {
      if (table.changeCount === 0) continue
      for (const { key, row, removed } of table.takeChanges()) {
        if (row.saved !== 0) this.digest.remove(row.saved)
        else if (removed) continue
        const keyFrom = writer.length
        writer.bytes(prefix)
        writer.raw(key)
        const keyTo = writer.length
        if (keyTo - keyFrom - prefix.length > KEY_BYTES_MAX)
          throw new RangeError(`a key of "${table.name}" is too long`)
        if (removed) {
          row.saved = 0
          batch.del(writer.view(keyFrom, keyTo))
          continue
        }
        const payload = packShared(table.encode(row))
        writer.reserve(ROW_HEAD_BYTES + payload.length)
        writer.length += ROW_HEAD_BYTES
        writer.bytes(payload)
        const rowKey = writer.view(keyFrom, keyTo)
        const value = writer.view(keyTo)
        row.saved = toDigestTag(sealRow(rowKey, value))
        this.digest.add(row.saved)
        batch.put(rowKey, value)
      }
    }
  }

  /** Loads all rows and computes their digest. Throws a CorruptionError or a StorageError (NEWER_VERSION). */
  async load(volume: Volume): Promise<void> {
    this.digest = new Digest()
    const range = { from: plainKey(this.#live, KIND.state), to: kindEnd(this.#live, KIND.state), chunkRows: CHUNK_ROWS }
    let current: { readonly table: StoredTable; readonly prefix: Uint8Array } | undefined
    for await (const { bytes, ends } of volume.scanPacked(range)) {
      const packed = bufferOf(bytes)
      let from = 0
      for (let at = 0; at < ends.length; at += 2) {
        const valueFrom = ends[at]!
        const to = ends[at + 1]!
        const tag = toDigestTag(verifyPacked(packed, from, valueFrom, to, 'A state row'))
        if (current === undefined || !startsWith(packed, current.prefix, from, valueFrom)) {
          current = this.#tableOf(packed.subarray(from, valueFrom))
        }
        this.digest.add(tag)
        const key = packed.toString('utf8', from + current.prefix.length, valueFrom)
        loadRow(current.table, key, packed, valueFrom + ROW_HEAD_BYTES, to, tag)
        from = to
      }
    }
  }

  /** True for a row of one of these tables. */
  owns(key: Uint8Array): boolean {
    return this.#tables.some(({ prefix }) => startsWith(key, prefix))
  }

  /** Loads one row that has already been verified. */
  loadOne(key: Uint8Array, value: Uint8Array, tag: number): void {
    const { table, prefix } = this.#tableOf(key)
    loadRow(table, bufferOf(key).toString('utf8', prefix.length), value, ROW_HEAD_BYTES, value.length, tag)
  }

  #tableOf(key: Uint8Array): { readonly table: StoredTable; readonly prefix: Uint8Array } {
    const found = this.#tables.find(({ prefix }) => startsWith(key, prefix))
    if (found) return found
    const name = Buffer.from(key.subarray(2, Math.max(2, key.indexOf(0, 2)))).toString('utf8')
    throw new StorageError('NEWER_VERSION', `The state has rows of "${name}", a table that this version does not know.`)
  }
}

/** Decodes the fields in `bytes[from, to)` and loads them into the table. */
function loadRow(table: StoredTable, key: string, bytes: Uint8Array, from: number, to: number, tag: number): void {
  try {
    const fields = readPlainRow(bytes, from, to) ?? unpack(bytes, from, to, ROW_BOUNDS)
    table.load(key, fields, tag)
  } catch (error) {
    // The checksum matched, so this is not corruption: another version wrote the row.
    throw new StorageError('NEWER_VERSION', `This version does not understand a row: ${(error as Error).message}.`)
  }
}

function bufferOf(bytes: Uint8Array): Buffer {
  return bytes instanceof Buffer ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
}

/** Whether `bytes[from, to)` starts with `prefix`. */
function startsWith(bytes: Uint8Array, prefix: Uint8Array, from = 0, to = bytes.length): boolean {
  if (to - from < prefix.length) return false
  for (let at = 0; at < prefix.length; at += 1) if (bytes[from + at] !== prefix[at]) return false
  return true
}
