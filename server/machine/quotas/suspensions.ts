/**
 * Pauses of quotas and blocks of keys. Both reject takes until a cluster time, so they share one table, in which a
 * pause has the empty key. A row that has ended has no effect, whether or not it has been swept.
 */
import type { MetaTable } from '../cluster/meta.js'
import { type Timer, TimerWheel } from '../collections/timer-wheel.js'
import { ROW_BYTES, textBytes } from '../heap-bytes.js'
import { OrderedNames } from '../leases/ordered-names.js'
import type { Row } from '../tables/dirty-rows.js'
import { type Codec, Table } from '../tables/table.js'
import { rowKey, splitRowKey } from './rows-by-quota.js'

/** The key under which a pause is stored. No rate-limit key is empty. */
export const WHOLE_QUOTA = ''

/** An extension gets a history event once it is this far past the end that the last event stood for. */
const EVENT_EVERY_MS = 1_000

interface Suspension extends Row, Timer {
  /** The row's key. */
  readonly name: string
  readonly quota: string
  readonly key: string
  /** Orders the sweep of rows that end at the same time. */
  readonly serial: number
  /** `endMs` as of the last history event. */
  recordedEndMs: number
}

export interface BlockView {
  readonly key: string
  readonly blockedMs: number
}

function newRow(
  name: string,
  { quota, key }: Pick<Suspension, 'quota' | 'key'>,
  serial: number,
  endMs: number,
  recordedEndMs: number,
): Suspension {
  return { saved: 0, change: -1, placedMs: 0, position: 0, name, quota, key, serial, endMs, recordedEndMs }
}

const codec: Codec<Suspension> = {
  name: 'suspensions',
  keyOf: ({ name }) => name,
  bytesOf: ({ name }) => ROW_BYTES.suspension + 3 * textBytes(name),
  encode: ({ serial, endMs, recordedEndMs }) => [serial, endMs, recordedEndMs],
  decode: (name, fields) => newRow(name, splitRowKey(name), fields.int(), fields.int(), fields.int()),
}

export class Suspensions {
  readonly table = new Table(codec)
  readonly #meta: MetaTable
  /** By quota. Every take looks here. */
  readonly #pauses = new Map<string, Suspension>()
  /** The row keys of the blocks. */
  readonly #blocks = new OrderedNames()
  readonly #timers = new TimerWheel<Suspension>((row) => row.serial)

  constructor(meta: MetaTable) {
    this.#meta = meta
  }

  buildIndexes(): void {
    for (const row of this.table.values()) this.#index(row)
  }

  /** Both counts include rows that have ended and are not swept yet. */
  get pauseCount(): number {
    return this.#pauses.size
  }
  get blockCount(): number {
    return this.table.size - this.#pauses.size
  }

  /** The quotas that have a pause of their own, most recently paused first. */
  pausedQuotas(): string[] {
    const rows = [...this.#pauses.values()].filter(({ endMs }) => endMs > this.#meta.row.timeMs)
    return rows.sort((a, b) => b.serial - a.serial).map(({ quota }) => quota)
  }

  /** The time until the pause or block ends, or 0 if there is none. */
  remainingMs(quota: string, key: string): number {
    const row = key === WHOLE_QUOTA ? this.#pauses.get(quota) : this.table.get(rowKey(quota, key))
    return row === undefined ? 0 : Math.max(0, row.endMs - this.#meta.row.timeMs)
  }

  /** Makes a pause or block last for at least `durationMs`. Returns whether the change needs a history event. */
  extend(quota: string, key: string, durationMs: number): boolean {
    const remainingMs = this.remainingMs(quota, key)
    if (durationMs <= remainingMs) return false
    const endMs = this.#meta.row.timeMs + durationMs
    if (remainingMs === 0) {
      this.remove(quota, key)
      const row = newRow(rowKey(quota, key), { quota, key }, ++this.#meta.row.order, endMs, endMs)
      this.table.insert(row.name, row)
      this.#index(row)
      return true
    }
    const row = this.table.get(rowKey(quota, key))!
    row.endMs = endMs
    this.table.touch(row)
    if (endMs - row.recordedEndMs < EVENT_EVERY_MS) return false
    row.recordedEndMs = endMs
    return true
  }

  /** Removes the pause or block, if there is one. */
  remove(quota: string, key: string): void {
    const row = this.table.get(rowKey(quota, key))
    if (row === undefined) return
    this.#removeRow(row)
    if (key === WHOLE_QUOTA) this.#pauses.delete(quota)
    else this.#blocks.delete(row.name)
  }

  /** Call when the quota is deleted or is no longer per-key. */
  removeBlocks(quota: string): void {
    for (const name of this.#blocks.takePrefix(rowKey(quota, ''))) this.#removeRow(this.table.get(name)!)
  }

  /** Lists at most `limit` of the quota's blocks whose keys come after `after`. */
  listBlocks(quota: string, after: string | null, limit: number) {
    const blocks: BlockView[] = []
    for (const key of this.#blockedKeys(quota, after ?? '')) {
      const blockedMs = this.remainingMs(quota, key)
      if (key === after || blockedMs === 0) continue
      if (blocks.length === limit) return { blocks, next: blocks.at(-1)!.key }
      blocks.push({ key, blockedMs })
    }
    return { blocks, next: null }
  }

  get due(): boolean {
    return this.#timers.peek(this.#meta.row.timeMs) !== null
  }

  sweepOne(): void {
    const { quota, key } = this.#timers.peek(this.#meta.row.timeMs)!
    this.remove(quota, key)
  }

  #removeRow(row: Suspension): void {
    this.table.remove(row.name, row)
    this.#timers.remove(row)
  }

  #index(row: Suspension): void {
    this.#timers.add(row)
    if (row.key === WHOLE_QUOTA) this.#pauses.set(row.quota, row)
    else this.#blocks.add(row.name)
  }

  *#blockedKeys(quota: string, from: string): Generator<string, void> {
    const prefix = rowKey(quota, '')
    for (const name of this.#blocks.from(prefix + from)) {
      if (!name.startsWith(prefix)) return
      yield name.slice(prefix.length)
    }
  }
}
