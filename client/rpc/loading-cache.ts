/**
 * A cache: what was asked for, kept for a while. A key is asked for once at a time for all who want it, and each of them waits no longer than he wants to.
 * How old an answer may be is for its users to say. Nothing depends on it: it is bounded, and without it the same questions are asked more often.
 */

import { LRUCache } from 'lru-cache'
import { LeaseholdError } from '../errors.js'
import type { CacheCounts } from '../stats/recorder.js'
import type { Clocks } from '../time/clocks.js'
import { withTimeout } from '../time/sleep.js'
import type { TimerWheel } from '../time/timer-wheel.js'
import type { ConnectionManager } from '../transport/connection-manager.js'
import { noReplyError } from './reply-errors.js'
import type { RequestOptions } from './request.js'

/** After a question beside the use of an old answer has failed, no other is asked so for as long: somebody has too much to do already. */
const REFRESH_BACKOFF_MS = 1_000

/** One question for all who wait for its answer. It is called off when nobody does any more. */
interface Load<Entry> {
  readonly result: Promise<Entry>
  readonly stop: AbortController
  waiters: number
}

export interface LoadingCacheDeps {
  readonly clocks: Clocks
  readonly wheel: TimerWheel
  readonly connections: ConnectionManager
  readonly timeoutMs: number
}

export interface LoadingCacheOptions<Entry> {
  readonly deps: () => LoadingCacheDeps
  readonly max: number
  readonly counts: CacheCounts
  readonly load: (key: string, options: RequestOptions) => Promise<Entry>
}

/** Bounds a cache as `max` does, which would take the room for all entries at once: most clients never use theirs. */
export const atMost = (entries: number) => ({ maxSize: entries, sizeCalculation: () => 1 })

export class LoadingCache<Entry extends object> {
  readonly #options: LoadingCacheOptions<Entry>
  readonly #entries: LRUCache<string, Entry>
  readonly #loads = new Map<string, Load<Entry>>()
  #noRefreshUntilMs = Number.NEGATIVE_INFINITY

  constructor(options: LoadingCacheOptions<Entry>) {
    this.#options = options
    this.#entries = new LRUCache(atMost(options.max))
  }

  get size(): number {
    return this.#entries.size
  }

  get(key: string): Entry | undefined {
    return this.#entries.get(key)
  }
  set(key: string, entry: Entry): void {
    this.#entries.set(key, entry)
  }

  /** What was kept does. */
  hit(): void {
    this.#options.counts.hits++
  }

  /** It does not: asks, or waits for the answer that is on its way. */
  async fetch(key: string, options: RequestOptions): Promise<Entry> {
    this.#options.counts.misses++
    const deps = this.#options.deps()
    const load = this.#loads.get(key) ?? this.#startLoad(key, options)
    load.waiters++
    try {
      const timeoutError = () => noReplyError({ executed: 'unknown', rejection: null }, deps.connections)
      return await withTimeout(deps.wheel, load.result, options, timeoutError, () => 'unknown')
    } finally {
      if (--load.waiters === 0) this.#cancel(key, load)
    }
  }

  /** What was kept does, and will soon be too old: asks beside its use. */
  refresh(key: string): void {
    const { clocks, timeoutMs } = this.#options.deps()
    if (this.#loads.has(key) || clocks.monotonicMs() < this.#noRefreshUntilMs) return
    const load = this.#startLoad(key, { timeoutMs })
    load.waiters++
    load.result.catch((error: unknown) => {
      if (error instanceof LeaseholdError && error.retryable)
        this.#noRefreshUntilMs = clocks.monotonicMs() + REFRESH_BACKOFF_MS
    })
  }

  #startLoad(key: string, { timeoutMs, criticality }: RequestOptions): Load<Entry> {
    const stop = new AbortController()
    // Others may join, and have more time than the first.
    const untilMs = Math.max(timeoutMs, this.#options.deps().timeoutMs)
    const result = this.#options.load(key, { signal: stop.signal, timeoutMs: untilMs, criticality })
    const load = { result, stop, waiters: 0 }
    this.#loads.set(key, load)
    const settled = () => this.#forget(key, load)
    result.then(settled, settled)
    return load
  }

  #cancel(key: string, load: Load<Entry>): void {
    this.#forget(key, load)
    load.stop.abort()
  }

  #forget(key: string, load: Load<Entry>): void {
    if (this.#loads.get(key) === load) this.#loads.delete(key)
  }
}
