/**
 * The table of outcome records, its indexes and its budget. The rules are in runs.ts and windows.ts.
 *
 * Invariant: a record is never evicted or swept while its work runs, its window is open, or its job is expected.
 */
import type { RecordKind } from '@leasehold/protocol'
import { GenerationalMap } from '../collections/generational-map.js'
import { IndexedHeap } from '../collections/indexed-heap.js'
import { OrderedNames } from '../leases/ordered-names.js'
import type { MachineLimits } from '../limits.js'
import { Table } from '../tables/table.js'
import type { Time } from '../time.js'
import { updateRun } from './recent-runs.js'
import { blankRecord, type OutcomeRecord, outcomeCodec, recordKey } from './record.js'

/** How long a deleted record outlasts its window, for the callers that have yet to learn how that ended. */
const DELETED_KEPT_MS = 600_000
const NEVER = Number.POSITIVE_INFINITY

/** A total order, so that a member that has reloaded evicts the same record. */
const expiresBefore = (a: OutcomeRecord, b: OutcomeRecord): boolean =>
  a.expiryMs !== b.expiryMs ? a.expiryMs < b.expiryMs : a.name !== b.name ? a.name < b.name : a.slot < b.slot

/** The grants whose end or report concerns the record. */
const tokensOf = ({ kind, token, keptToken }: OutcomeRecord): number[] =>
  kind === 'workers' ? [] : [token, keptToken].filter((one) => one > 0)

export class OutcomeRecords {
  readonly table = new Table(outcomeCodec)
  readonly #limits: MachineLimits
  readonly #time: Time
  readonly #byToken = new GenerationalMap<number, OutcomeRecord>()
  readonly #byName = new GenerationalMap<string, Set<OutcomeRecord>>()
  readonly #names = new OrderedNames()
  readonly #byExpiry = new IndexedHeap('heapIndex', expiresBefore)
  #inUse = 0

  constructor(limits: MachineLimits, time: Time) {
    this.#limits = limits
    this.#time = time
  }

  /** The number of records that cannot be evicted. */
  get inUse(): number {
    return this.#inUse
  }

  get(name: string, slot: number): OutcomeRecord | undefined {
    return this.table.get(recordKey(name, slot))
  }

  /** The record whose latest run or kept grant has this fencing token. */
  byToken(token: number): OutcomeRecord | undefined {
    return this.table.size === 0 ? undefined : this.#byToken.get(token)
  }

  /** The name's records, by slot. */
  of(name: string): OutcomeRecord[] {
    return [...(this.#byName.get(name) ?? [])].sort((a, b) => a.slot - b.slot)
  }

  /** Yields the names that have a record, in order from `start`. The table must not change during iteration. */
  from(start: string): Iterable<string> {
    return this.#names.from(start)
  }

  /** Finds or creates a record. A full table evicts the one that would expire first. Returns null if none may go. */
  open(name: string, slot: number, kind: RecordKind, wallMs: number): OutcomeRecord | null {
    const found = this.get(name, slot)
    if (found !== undefined) return found
    if (this.table.size >= this.#limits.outcomeRecordsMax) {
      if (this.#byExpiry.first.expiryMs === NEVER) return null
      this.remove(this.#byExpiry.first)
    }
    const record = blankRecord(name, slot, kind, wallMs)
    record.updatedMs = this.#time.nowMs
    this.table.insert(recordKey(name, slot), record)
    this.#index(record)
    return record
  }

  /** Every change of a record goes through here. */
  update(record: OutcomeRecord, change: () => void): void {
    for (const token of tokensOf(record)) this.#byToken.delete(token)
    change()
    updateRun(record)
    for (const token of tokensOf(record)) this.#byToken.add(token, record)
    record.updatedMs = this.#time.nowMs
    this.#setExpiry(record, this.#expiryOf(record))
    this.#byExpiry.reorder(record)
    this.table.touch(record)
  }

  remove(record: OutcomeRecord): void {
    const { name, slot } = record
    this.table.remove(recordKey(name, slot), record)
    this.#byExpiry.remove(record)
    this.#setExpiry(record, 0)
    for (const token of tokensOf(record)) this.#byToken.delete(token)
    const records = this.#byName.get(name)!
    records.delete(record)
    if (records.size > 0) return
    this.#byName.delete(name)
    this.#names.delete(name)
  }

  get due(): boolean {
    return this.table.size > 0 && this.#byExpiry.first.expiryMs <= this.#time.nowMs
  }

  sweepOne(): void {
    this.remove(this.#byExpiry.first)
  }

  /** Call once, after all rows are loaded. */
  buildIndexes(): void {
    for (const record of this.table.values()) this.#index(record)
  }

  #index(record: OutcomeRecord): void {
    const { name } = record
    this.#setExpiry(record, this.#expiryOf(record))
    this.#byExpiry.add(record)
    for (const token of tokensOf(record)) this.#byToken.add(token, record)
    if (this.#byName.get(name) === undefined) {
      this.#byName.add(name, new Set())
      this.#names.add(name)
    }
    this.#byName.get(name)!.add(record)
  }

  #setExpiry(record: OutcomeRecord, expiryMs: number): void {
    this.#inUse += Number(expiryMs === NEVER) - Number(record.expiryMs === NEVER)
    record.expiryMs = expiryMs
  }

  /** A failure is kept twice as long, so that many short-lived names that succeed do not evict it. */
  #expiryOf({ running, window, keptToken, expectEveryMs, failures, updatedMs, isDeleted }: OutcomeRecord): number {
    if (running || expectEveryMs > 0 || (window !== null && keptToken > 0)) return NEVER
    if (isDeleted) return updatedMs + DELETED_KEPT_MS
    return updatedMs + (failures > 0 ? 2 : 1) * this.#limits.outcomeKeptMs
  }
}
