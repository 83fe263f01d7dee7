/**
 * Counts events per key over a sliding window of periods. In each period, the first keys of every group are counted
 * exactly, so a flood of keys in one group cannot hide those of another. All other keys share a Space-Saving sketch.
 * Its counts are exact while it has fewer keys than counters, and otherwise lower bounds with a known error.
 */
import { CounterHeap } from './counter-heap.js'

export interface KeyCounts {
  readonly counts: ReadonlyMap<string, number>
  /** The most by which the count of any key, listed or not, is too low. */
  readonly error: number
}

interface Period<Group> {
  readonly exact: Map<Group, Map<string, number>>
  /** The number of keys in `exact`, over all groups. */
  exactKeys: number
  sketch: CounterHeap<Group> | null
}

export class WindowedCounts<Group> {
  readonly #counters: number
  readonly #exactPerGroup: number
  readonly #periodsKept: number
  /** By period number, in ascending order. A period without events has no entry. */
  readonly #periods = new Map<number, Period<Group>>()

  /** A period has up to `counters` exact counts, and as many counters in its sketch. */
  constructor(counters: number, exactPerGroup: number, periods: number) {
    this.#counters = counters
    this.#exactPerGroup = exactPerGroup
    this.#periodsKept = periods
  }

  /** `period` must never decrease. */
  add(group: Group, key: string, hash: number, period: number, events: number): void {
    const current = this.#periods.get(period) ?? this.#start(period)
    const exact = current.exact.get(group)
    const count = exact?.get(key)
    if (count !== undefined) exact!.set(key, count + events)
    else if (current.exactKeys < this.#counters && (exact?.size ?? 0) < this.#exactPerGroup) {
      current.exact.set(group, (exact ?? new Map()).set(key, events))
      current.exactKeys++
    } else {
      current.sketch ??= new CounterHeap(this.#counters)
      current.sketch.add(group, key, hash, events)
    }
  }

  /** The keys of one group, in the window that ends with `period`. */
  read(group: Group, period: number): KeyCounts {
    this.#expire(period)
    const counts = new Map<string, number>()
    const add = (key: string, count: number) => counts.set(key, (counts.get(key) ?? 0) + count)
    let error = 0
    for (const { exact, sketch } of this.#periods.values()) {
      for (const [key, count] of exact.get(group) ?? []) add(key, count)
      if (sketch === null) continue
      // A counter may have inherited up to this much from the key that it replaced.
      const { minWeight } = sketch
      error += minWeight
      for (const { key, weight } of sketch.ofGroup(group)) if (weight > minWeight) add(key, weight - minWeight)
    }
    return { counts, error }
  }

  #start(period: number): Period<Group> {
    this.#expire(period)
    const started = { exact: new Map(), exactKeys: 0, sketch: null }
    this.#periods.set(period, started)
    return started
  }

  #expire(period: number): void {
    for (const old of this.#periods.keys()) if (old <= period - this.#periodsKept) this.#periods.delete(old)
  }
}
