/**
 * Tracks takes on a per-key quota, on the driver's clock. Counts denials of keys that always stayed below half of the
 * limit, and the requests and admissions of the hottest keys.
 */
import type { Bandwidth } from '@leasehold/protocol'

/** Counters of one individually tracked key. */
export interface KeyCounters {
  requested: number
  admitted: number
}

export class KeyTracker {
  readonly #half: { readonly tokenMs: number; readonly depthMs: number }
  /** For each key: when a bucket with half the burst and half the rate would be full again, in ms since the start. */
  readonly #fullMs: Float64Array
  /** For each key: 1 if it has ever exceeded half of the limit. */
  readonly #exceededHalf: Uint8Array
  readonly #seen: Uint8Array
  /** Counters of the lowest-numbered keys, which the Zipf distribution makes the hottest. */
  watched: KeyCounters[]
  distinct = 0
  aboveHalf = 0
  /** Denials of keys that had never exceeded half of the limit. */
  falseDenials = 0

  constructor(keys: number, watched: number, { tokens, perMs, burst }: Bandwidth) {
    const tokenMs = (2 * perMs) / tokens
    this.#half = { tokenMs, depthMs: (burst / 2) * tokenMs }
    this.#fullMs = new Float64Array(keys)
    this.#exceededHalf = new Uint8Array(keys)
    this.#seen = new Uint8Array(keys)
    this.watched = KeyTracker.#newCounters(watched)
  }

  static #newCounters(count: number): KeyCounters[] {
    return Array.from({ length: count }, () => ({ requested: 0, admitted: 0 }))
  }

  resetWatched(): void {
    this.watched = KeyTracker.#newCounters(this.watched.length)
  }

  /** Records a request for one token under this key. */
  recordRequest(key: number, sinceMs: number): void {
    if (this.#seen[key] === 0) {
      this.#seen[key] = 1
      this.distinct++
    }
    const watched = this.watched[key]
    if (watched !== undefined) watched.requested++
    const { tokenMs, depthMs } = this.#half
    const fullMs = Math.max(sinceMs, this.#fullMs[key]!) + tokenMs
    this.#fullMs[key] = fullMs
    if (fullMs - sinceMs <= depthMs || this.#exceededHalf[key] === 1) return
    this.#exceededHalf[key] = 1
    this.aboveHalf++
  }

  recordAdmission(key: number): void {
    const watched = this.watched[key]
    if (watched !== undefined) watched.admitted++
  }

  recordDenial(key: number): void {
    if (this.#exceededHalf[key] === 0) this.falseDenials++
  }
}

/** Maps a uniform `random` in [0, 1) to a key index with Zipf exponent 1: key k is 1/k as frequent as the first. */
export function zipf(keys: number, random: number): number {
  return Math.min(keys, Math.floor((keys + 1) ** random)) - 1
}
