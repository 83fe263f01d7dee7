/**
 * Counts events per key over a sliding window, with one Space-Saving sketch for each period of the window. The counts
 * are exact while a period has fewer keys than counters. Otherwise they are lower bounds with a known error.
 */
import { CounterHeap } from './counter-heap.js'

export interface KeyCounts {
  readonly counts: ReadonlyMap<string, number>
  /** The most by which the count of any key, listed or not, is too low. */
  readonly error: number
}

export class WindowedCounts<Group> {
  readonly #counters: number
  readonly #periods: number
  /** By period number, in ascending order. A period without events has no sketch. */
  readonly #sketches = new Map<number, CounterHeap<Group>>()

  constructor(counters: number, periods: number) {
    this.#counters = counters
    this.#periods = periods
  }

  /** `period` must never decrease. */
  add(group: Group, key: string, hash: number, period: number): void {
    const sketch = this.#sketches.get(period) ?? this.#start(period)
    sketch.add(group, key, hash, 1)
  }

  /** The keys of one group, in the window that ends with `period`. */
  read(group: Group, period: number): KeyCounts {
    this.#expire(period)
    const counts = new Map<string, number>()
    let error = 0
    for (const sketch of this.#sketches.values()) {
      // A counter may have inherited up to this much from the key that it replaced.
      const { minWeight } = sketch
      error += minWeight
      for (const { key, weight } of sketch.ofGroup(group))
        if (weight > minWeight) counts.set(key, (counts.get(key) ?? 0) + weight - minWeight)
    }
    return { counts, error }
  }

  #start(period: number): CounterHeap<Group> {
    this.#expire(period)
    const sketch = new CounterHeap<Group>(this.#counters)
    this.#sketches.set(period, sketch)
    return sketch
  }

  #expire(period: number): void {
    for (const old of this.#sketches.keys()) if (old <= period - this.#periods) this.#sketches.delete(old)
  }
}
