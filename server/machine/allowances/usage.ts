/**
 * The usage of all keys in their calendar windows. The design is in server/quota/allowances/README.md.
 *
 * Invariant: a counter changes only by a command that is dated within its window, and it is removed only once cluster
 * time shows that the following window has ended too.
 */
import {
  type CalendarWindow,
  type KeyUsage,
  PERIODS,
  type Period,
  type UsageItem,
  type UsageQuery,
} from '@leasehold/protocol'
import type { MetaTable } from '../cluster/meta.js'
import { IndexedHeap } from '../collections/indexed-heap.js'
import type { MachineLimits } from '../limits.js'
import { Table } from '../tables/table.js'
import { type Counter, countersOf, type UsageRow, UsageTable } from './usage-table.js'
import { newWindow, type Window, windowAfter, windowCodec } from './window.js'

/** Cluster time never runs more than this much faster than real time. */
const CLOCK_RATE_MAX = 1.005
/** One step of the sweep reads up to this many rows, and changes up to that many. */
const SWEEP_READS = 64
const SWEEP_WRITES = 4

/** The cluster time that passes, at most, between the date `atMs` and the end of the window after this one. */
const keptMs = ({ nextEndMs }: CalendarWindow, atMs: number): number => Math.ceil((nextEndMs - atMs) * CLOCK_RATE_MAX)

/** What cluster time says about the date, as of the last applied entry. */
export interface DateFloor {
  /** The date is at least this, unless the clocks were ahead whenever one of the quota's windows was opened. */
  readonly atMs: number
  /** The latest end of those windows. */
  readonly untilMs: number
}

export interface UsagePage {
  readonly usage: readonly Omit<KeyUsage, 'plan'>[]
  /** The last key that was read, or null if no more follow. */
  readonly next: string | null
}

export type UsagePageQuery = Omit<UsageQuery, 'name'> & { readonly atMs: number }

export class Usage {
  readonly windows = new Table(windowCodec)
  readonly table = new UsageTable(this.windows)
  readonly #limits: MachineLimits
  readonly #meta: MetaTable
  readonly #nextId: () => number
  readonly #byQuota = new Map<string, Set<Window>>()
  readonly #byDropTime = new IndexedHeap<'position', Window>(
    'position',
    (a, b) => (a.dropMs - b.dropMs || a.id - b.id) < 0,
  )

  constructor(limits: MachineLimits, meta: MetaTable, nextId: () => number) {
    this.#limits = limits
    this.#meta = meta
    this.#nextId = nextId
  }

  buildIndexes(): void {
    for (const window of this.windows.values()) this.#index(window)
  }

  /** The key's counter for the window of this period that contains `atMs`. */
  find(row: UsageRow | undefined, per: Period, atMs: number): Counter | null {
    for (let counter: Counter | null = row ?? null; counter !== null; counter = counter.next) {
      const { window } = counter
      if (window.per === per && window.startMs <= atMs && atMs < window.endMs && this.#isLive(window)) return counter
    }
    return null
  }

  /** The window that `open` would give a key that has no counter for `atMs`. */
  nextWindow(row: UsageRow | undefined, calendar: CalendarWindow, atMs: number): CalendarWindow {
    return windowAfter(this.#lastEnded(row, calendar.per, atMs)?.window.endMs ?? 0, calendar)
  }

  /**
   * Returns the key's counters for the item's windows, creating those that it lacks. They may then be changed. The item
   * must have a window, and each must contain its date.
   */
  open(item: UsageItem): readonly Counter[] {
    const { quota, key, atMs, windows } = item
    let row = this.table.get(quota, key)
    for (const calendar of windows) {
      const counter = this.find(row, calendar.per, atMs)
      const window = counter?.window ?? this.#share(item, this.nextWindow(row, calendar, atMs))
      this.#keep(window, atMs)
      if (counter !== null) continue
      if (row === undefined) row = this.table.insert(key, window)
      else this.#addCounter(row, window)
    }
    this.table.touch(row!)
    return windows.map(({ per }) => this.find(row, per, atMs)!)
  }

  /** Null if the quota has no window that was opened by the clocks. */
  floorOf(quota: string): DateFloor | null {
    let atMs = Number.POSITIVE_INFINITY
    let untilMs = 0
    for (const window of this.#byQuota.get(quota) ?? []) {
      if (window.openedAtMs === 0 || !this.#isLive(window)) continue
      atMs = Math.min(atMs, window.openedAtMs + (this.#meta.row.timeMs - window.openedMs) / CLOCK_RATE_MAX)
      untilMs = Math.max(untilMs, window.endMs)
    }
    return untilMs === 0 ? null : { atMs, untilMs }
  }

  list(quota: string, { window, per, after, limit, atMs }: UsagePageQuery): UsagePage {
    const usage: Omit<KeyUsage, 'plan'>[] = []
    const { usageReadsPerPageMax, usageRowsPerPageMax } = this.#limits
    let [keys, reads, lastKey] = [0, 0, '']
    for (const row of this.table.after(quota, after ?? '')) {
      const isFull = keys === limit || usage.length >= usageRowsPerPageMax
      if (isFull || reads++ === usageReadsPerPageMax) return { usage, next: lastKey }
      const before = usage.length
      for (const period of per === null ? PERIODS : [per]) {
        const counter = window === 'current' ? this.find(row, period, atMs) : this.#previous(row, period, atMs)
        if (counter === null || !(counter.used || counter.granted)) continue
        const { used, granted = 0 } = counter
        usage.push({
          key: row.key,
          per: period,
          startMs: counter.window.startMs,
          endMs: counter.window.endMs,
          used,
          granted,
        })
      }
      if (usage.length > before) keys++
      lastKey = row.key
    }
    return { usage, next: null }
  }

  /** The IDs of the windows that `list` reads. IDs increase, and are never reused. */
  listedWindows(quota: string, { window, per, atMs }: Pick<UsagePageQuery, 'window' | 'per' | 'atMs'>): number[] {
    const isListed = (one: Window): boolean => {
      const [fromMs, toMs] = window === 'current' ? [one.startMs, one.endMs] : [one.endMs, one.nextEndMs]
      return one.per === (per ?? one.per) && fromMs <= atMs && atMs < toMs && this.#isLive(one)
    }
    return [...(this.#byQuota.get(quota) ?? [])].filter(isListed).map(({ id }) => id)
  }

  /** Drops all of a quota's windows now. The sweep removes their counters. */
  removeAll(quota: string): void {
    for (const window of this.#byQuota.get(quota) ?? [])
      this.#dropAt(window, Math.min(window.dropMs, this.#meta.row.timeMs))
  }

  get due(): boolean {
    return this.#byDropTime.size > 0 && !this.#isLive(this.#byDropTime.first)
  }

  /** Removes the next few counters of the first dropped window, and the window itself after the last. */
  sweepOne(): void {
    const window = this.#byDropTime.first
    const found: (readonly [UsageRow, Counter])[] = []
    let reads = 0
    for (const row of this.table.after(window.quota, window.sweptKey)) {
      for (let counter: Counter | null = row; counter !== null; counter = counter.next)
        if (counter.window === window) found.push([row, counter])
      window.sweptKey = row.key
      if (++reads === SWEEP_READS || found.length === SWEEP_WRITES) break
    }
    for (const [row, counter] of found) this.table.removeCounter(row, counter)
    if (window.keys > 0) this.windows.touch(window)
    else this.#remove(window)
  }

  #isLive(window: Window): boolean {
    return window.dropMs > this.#meta.row.timeMs
  }

  /** A window that was opened while the clocks were ahead would otherwise be dropped early, perhaps while in use. */
  #keep(window: Window, atMs: number): void {
    const dropMs = this.#meta.row.timeMs + keptMs(window, atMs)
    if (dropMs > window.dropMs) this.#dropAt(window, dropMs)
  }

  #dropAt(window: Window, dropMs: number): void {
    window.dropMs = dropMs
    this.windows.touch(window)
    this.#byDropTime.reorder(window)
  }

  #ofPeriod(row: UsageRow | undefined, per: Period): Counter[] {
    return countersOf(row).filter(({ window }) => window.per === per && this.#isLive(window))
  }

  #lastEnded(row: UsageRow | undefined, per: Period, atMs: number): Counter | undefined {
    let last: Counter | undefined
    for (const counter of this.#ofPeriod(row, per)) {
      const { endMs } = counter.window
      if (endMs <= atMs && endMs > (last?.window.endMs ?? 0)) last = counter
    }
    return last
  }

  #previous(row: UsageRow, per: Period, atMs: number): Counter | null {
    const counter = this.#lastEnded(row, per, atMs)
    return counter !== undefined && atMs < counter.window.nextEndMs ? counter : null
  }

  /** A key has many counters only if cluster time lags far behind the date, as on a server that is often stopped. */
  #addCounter(row: UsageRow, window: Window): void {
    const counters = this.#ofPeriod(row, window.per)
    this.table.addCounter(row, window)
    if (counters.length >= this.#limits.usageWindowsPerPeriodMax) this.table.removeCounter(row, counters[0]!)
  }

  /** Returns the quota's window with these boundaries, creating it if necessary. */
  #share({ quota, atMs, held }: UsageItem, bounds: CalendarWindow): Window {
    const { per, startMs, endMs } = bounds
    for (const window of this.#byQuota.get(quota) ?? []) {
      const isSame = window.per === per && window.startMs === startMs && window.endMs === endMs
      if (isSame && this.#isLive(window)) return window
    }
    const openedMs = this.#meta.row.timeMs
    const dropMs = openedMs + keptMs(bounds, atMs)
    const window = newWindow(this.#nextId(), quota, bounds, { openedAtMs: held ? 0 : atMs, openedMs, dropMs })
    this.windows.insert(String(window.id), window)
    this.#index(window)
    return window
  }

  #index(window: Window): void {
    this.#byQuota.set(window.quota, (this.#byQuota.get(window.quota) ?? new Set<Window>()).add(window))
    this.#byDropTime.add(window)
  }

  #remove(window: Window): void {
    const others = this.#byQuota.get(window.quota)!
    this.windows.remove(String(window.id), window)
    this.#byDropTime.remove(window)
    others.delete(window)
    if (others.size > 0) return
    this.#byQuota.delete(window.quota)
    this.table.forget(window.quota)
  }
}
