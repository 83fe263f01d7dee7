/**
 * A cache: what was asked for, kept for a while. A key is asked for once at a time for all who want it, and each of them waits no longer than he wants to.
 * How old an answer may be is for its users to say. Nothing depends on it: it is bounded, and without it the same questions are asked more often.
 */

import { LRUCache } from 'lru-cache'
import { LeaseholdError } from '../errors.js'
import type { CacheCounts } from '../stats/recorder.js'
import type { Clocks } from '../time/clocks.js'
import { within } from '../time/sleep.js'
import type { DeadlineWheel } from '../time/timer-wheel.js'
import type { ConnectionManager } from '../transport/connection-manager.js'
import { noAnswer } from './reply-errors.js'
import type { AskOptions } from './request.js'

/** After a question beside the use of an old answer has failed, no other is asked so for as long: somebody has too much to do already. */
const REST_MS = 1_000

/** One question for all who wait for its answer. It is called off when nobody does any more. */
interface Flight<Entry> {
  readonly answer: Promise<Entry>
  readonly stop: AbortController
  waiting: number
}

export interface LoadingCacheDeps {
  readonly clocks: Clocks
  readonly wheel: DeadlineWheel
  readonly connections: ConnectionManager
  readonly timeoutMs: number
}

export interface LoadingCacheOptions<Entry> {
  readonly deps: () => LoadingCacheDeps
  readonly max: number
  readonly counts: CacheCounts
  readonly ask: (key: string, options: AskOptions) => Promise<Entry>
}

/** Bounds a cache as `max` does, which would take the room for all entries at once: most clients never use theirs. */
export const atMost = (entries: number) => ({ maxSize: entries, sizeCalculation: () => 1 })

export class LoadingCache<Entry extends object> {
  readonly #options: LoadingCacheOptions<Entry>
  readonly #kept: LRUCache<string, Entry>
  readonly #flights = new Map<string, Flight<Entry>>()
  #restUntilMs = Number.NEGATIVE_INFINITY

  constructor(options: LoadingCacheOptions<Entry>) {
    this.#options = options
    this.#kept = new LRUCache(atMost(options.max))
  }

  get size(): number {
    return this.#kept.size
  }

  get(key: string): Entry | undefined {
    return this.#kept.get(key)
  }
  set(key: string, entry: Entry): void {
    this.#kept.set(key, entry)
  }

  /** What was kept does. */
  hit(): void {
    this.#options.counts.hits++
  }

  /** It does not: asks, or waits for the answer that is on its way. */
  async fetch(key: string, options: AskOptions): Promise<Entry> {
    this.#options.counts.misses++
    const deps = this.#options.deps()
    const flight = this.#flights.get(key) ?? this.#begin(key, options)
    flight.waiting++
    try {
      const late = () => noAnswer({ executed: 'unknown', refusal: null }, deps.connections)
      return await within(deps.wheel, flight.answer, options, late, () => 'unknown')
    } finally {
      if (--flight.waiting === 0) this.#callOff(key, flight)
    }
  }

  /** What was kept does, and will soon be too old: asks beside its use. */
  refresh(key: string): void {
    const { clocks, timeoutMs } = this.#options.deps()
    if (this.#flights.has(key) || clocks.monotonicMs() < this.#restUntilMs) return
    const flight = this.#begin(key, { timeoutMs })
    flight.waiting++
    flight.answer.catch((error: unknown) => {
      if (error instanceof LeaseholdError && error.retryable) this.#restUntilMs = clocks.monotonicMs() + REST_MS
    })
  }

  #begin(key: string, { timeoutMs, criticality }: AskOptions): Flight<Entry> {
    const stop = new AbortController()
    // Others may join, and have more time than the first.
    const untilMs = Math.max(timeoutMs, this.#options.deps().timeoutMs)
    const answer = this.#options.ask(key, { signal: stop.signal, timeoutMs: untilMs, criticality })
    const flight = { answer, stop, waiting: 0 }
    this.#flights.set(key, flight)
    const landed = () => this.#land(key, flight)
    answer.then(landed, landed)
    return flight
  }

  #callOff(key: string, flight: Flight<Entry>): void {
    this.#land(key, flight)
    flight.stop.abort()
  }

  #land(key: string, flight: Flight<Entry>): void {
    if (this.#flights.get(key) === flight) this.#flights.delete(key)
  }
}
