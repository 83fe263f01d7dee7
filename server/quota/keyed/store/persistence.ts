/**
 * Persists slow-refilling buckets, so that a limit such as 10 per day survives a restart of all members. Every 10 s the
 * changed buckets are written to the next of 15 delta files. Every 16th write is a full snapshot, after which the delta
 * files are reused. An unreadable file is skipped, which loses the usage that only it recorded.
 */
import { checkInteger, checkNatural, checkText, LIMITS, pack, unpack } from '@leasehold/protocol'
import type { Telemetry } from '../../../ports/index.js'
import type { Replica } from '../../../replica/index.js'
import { QUOTA_LIMITS as L } from '../../limits.js'
import { bytesOfNames, namesOf } from '../messages.js'
import { type KeyBuckets, type KeyRows, rowBytes } from './bucket-store.js'
import { MARK } from './gcra-table.js'
import { SECRET_BYTES } from './siphash.js'

/** Small files in the member's data directory, each replaced atomically. */
export interface KeyFiles {
  /** Returns null if the file does not exist. */
  read(name: string): Promise<Uint8Array | null>
  replace(name: string, bytes: Uint8Array): Promise<void>
}

interface Kept {
  readonly seq: number
  readonly clusterMs: number
  readonly secret: Uint8Array
  readonly all: readonly KeyRows[]
  readonly edition: number
  /** IDs of executed adjustments. */
  readonly names: readonly number[]
}

const VERSION = 2
const PARTS = 16
const WHOLE = 'keys-whole'
const partOf = (seq: number): string => `keys-${seq % PARTS}`
/**
 * Subtracted from the version of a copy loaded from disk. Files omit fast-refilling buckets, so an in-memory copy of
 * the same age must win.
 */
const EDITIONS_BEHIND = 3
const SUM_BYTES = 4
const BOUNDS = { depthMax: 1, itemsMax: 8 + 4 * LIMITS.quotasMax } as const

export class BucketPersistence {
  readonly #files: KeyFiles | null
  readonly #replica: Replica
  readonly #buckets: KeyBuckets
  readonly #telemetry: Telemetry
  #seq = 0
  #damaged = false
  #lastWriteMs = Number.NEGATIVE_INFINITY
  #writing: Promise<void> | null = null
  /** True once the files have been loaded, or if there are none to load. */
  loaded: boolean

  constructor(files: KeyFiles | null, replica: Replica, buckets: KeyBuckets, telemetry: Telemetry) {
    this.#files = files
    this.loaded = files === null
    this.#replica = replica
    this.#buckets = buckets
    this.#telemetry = telemetry
  }

  /** Loads the files, and returns whether they held any state. Must be called once, before the first request. */
  async load(nowMs: number): Promise<boolean> {
    const files = this.#files
    if (files === null) return false
    const names = [WHOLE, ...Array.from({ length: PARTS }, (_, part) => partOf(part))]
    const found = await Promise.all(names.map(async (name) => this.#read(name, await files.read(name))))
    const kept = found.filter((one) => one !== null).sort((a, b) => a.seq - b.seq)
    const whole = found[0]?.seq ?? 0
    for (const { seq, clusterMs, secret, all, edition, names } of kept) {
      this.#seq = seq
      if (seq < whole) continue
      this.#buckets.adopt(secret)
      const passedMs = Math.max(0, this.#replica.state.timeMs - clusterMs)
      this.#buckets.edition = this.#damaged ? 0 : Math.max(0, edition - EDITIONS_BEHIND)
      if (passedMs < L.keySettledMs) for (const name of names) this.#buckets.settled.learn(name, nowMs)
      for (const rows of all) {
        const view = this.#replica.state.quota(rows.quota)
        if (view?.spec.perKey === true) this.#buckets.take(rows, view, passedMs, nowMs)
      }
    }
    this.loaded = true
    return !this.#buckets.empty
  }

  /** Starts a write if one is due and none is in progress. */
  turn(nowMs: number): void {
    if (this.#writing !== null || nowMs - this.#lastWriteMs < L.keyKeptMs) return
    this.#lastWriteMs = nowMs
    this.#writing = this.#write(nowMs).finally(() => (this.#writing = null))
  }

  /** Writes what has changed since the last write. */
  async close(nowMs: number): Promise<void> {
    await this.#writing
    if (this.loaded) await this.#write(nowMs)
  }

  async #write(nowMs: number): Promise<void> {
    const whole = (this.#seq + 1) % PARTS === 0
    if (whole) this.#buckets.remark(MARK.disk)
    const all = this.#buckets.changes(MARK.disk, Number.POSITIVE_INFINITY, L.keySlowMs, nowMs)
    const { secret, edition, settled } = this.#buckets
    const names = settled.unkept(whole, nowMs)
    if (this.#files === null || (all.length + names.length === 0 && !whole)) return
    const seq = ++this.#seq
    const kept = { seq, clusterMs: this.#replica.state.timeMs, secret, all, edition, names }
    try {
      await this.#files.replace(whole ? WHOLE : partOf(seq), encoded(kept))
    } catch (error) {
      // The next snapshot includes these buckets. A failing disk is detected and handled by the storage module.
      this.#telemetry.log('warn', 'failed to write per-key quota state', { reason: String(error) })
    }
  }

  #read(name: string, bytes: Uint8Array | null): Kept | null {
    if (bytes === null) return null
    try {
      return decoded(bytes)
    } catch (error) {
      this.#damaged = true
      this.#telemetry.log('warn', 'skipped an unreadable per-key quota file', { file: name, reason: String(error) })
      return null
    }
  }
}

function encoded({ seq, clusterMs, secret, all, edition, names }: Kept): Uint8Array {
  const rows = all.flatMap(({ quota, version, width, rows }) => [quota, version, width, rows])
  const body = pack([VERSION, seq, clusterMs, secret, all.length, ...rows, edition, bytesOfNames(names)])
  const bytes = new Uint8Array(body.length + SUM_BYTES)
  bytes.set(body)
  new DataView(bytes.buffer).setUint32(body.length, sumOf(body))
  return bytes
}

function decoded(bytes: Uint8Array): Kept {
  const end = bytes.length - SUM_BYTES
  const body = bytes.subarray(0, Math.max(0, end))
  if (end < 0 || new DataView(bytes.buffer, bytes.byteOffset).getUint32(end) !== sumOf(body)) {
    throw new Error('checksum mismatch')
  }
  const f = unpack(body, 0, body.length, BOUNDS)
  if (f[0] !== VERSION || !(f[3] instanceof Uint8Array) || f[3].length !== SECRET_BYTES) {
    throw new Error('unsupported file version')
  }
  const all = Array.from({ length: checkInteger(f[4], 'count', 0, f.length) }, (_, i): KeyRows => {
    const at = 5 + 4 * i
    const [width, rows] = [checkNatural(f[at + 2], 'width'), f[at + 3]]
    if (!(rows instanceof Uint8Array) || rows.length % rowBytes(width) !== 0) throw new Error('truncated rows')
    return { quota: checkText(f[at], 'quota'), version: checkNatural(f[at + 1], 'version'), width, rows }
  })
  const more = { edition: checkNatural(f.at(-2), 'edition'), names: namesOf(f.at(-1)) }
  return { seq: checkNatural(f[1], 'seq'), clusterMs: checkNatural(f[2], 'clusterMs'), secret: f[3], all, ...more }
}

/** FNV-1a, to detect truncation and flipped bits. */
function sumOf(bytes: Uint8Array): number {
  let sum = 0x811c9dc5
  for (const byte of bytes) sum = Math.imul(sum ^ byte, 0x01000193)
  return sum >>> 0
}
