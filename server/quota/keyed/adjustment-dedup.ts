/**
 * The IDs of executed adjustments, so that a repeated request is not executed twice. An ID is 53 bits of the hash of
 * quota, key and request token. IDs expire after `keyDedupMs`; beyond `keyDedupMax` the oldest are dropped.
 */
import { QUOTA_LIMITS as L } from '../limits.js'

export class AdjustmentDedup {
  /** Expiry time by ID, oldest first. */
  readonly #expiresMs = new Map<number, number>()
  /** IDs not yet replicated to other members. */
  #unsent: number[] = []
  /** IDs not yet written to disk. */
  #unsaved: number[] = []

  get count(): number {
    return this.#expiresMs.size
  }

  /** Records an adjustment that this member is about to execute. Returns true if it is a duplicate. */
  add(name: number, nowMs: number): boolean {
    if (this.#has(name, nowMs)) return true
    this.learn(name, nowMs)
    this.#unsent.push(name)
    return false
  }

  #has(name: number, nowMs: number): boolean {
    return (this.#expiresMs.get(name) ?? nowMs) > nowMs
  }

  /** Records an ID without queuing it for replication, as for one from another member or from disk. */
  learn(name: number, nowMs: number): void {
    if (!this.#has(name, nowMs)) this.#unsaved.push(name)
    this.#expiresMs.delete(name)
    this.#expiresMs.set(name, nowMs + L.keySettledMs)
    this.sweep(nowMs)
  }

  /** Drops IDs that have expired or exceed the size limit. */
  sweep(nowMs: number): void {
    for (const [oldest, untilMs] of this.#expiresMs) {
      if (untilMs > nowMs && this.#expiresMs.size <= L.keySettledMax) break
      this.#expiresMs.delete(oldest)
    }
  }

  /** Returns up to `max` IDs to replicate, oldest first, and marks them as sent. */
  changes(most: number): readonly number[] {
    return this.#unsent.splice(0, most)
  }

  /** Returns the IDs to write to disk, either the new ones or all, and marks them as saved. */
  unkept(all: boolean, nowMs: number): readonly number[] {
    const fresh = this.#unsaved.splice(0)
    return (all ? [...this.#expiresMs.keys()] : fresh).filter((name) => this.#has(name, nowMs))
  }

  /** Queues every ID for replication, for a full sync. */
  remark(): void {
    this.#unsent = [...this.#expiresMs.keys()]
  }

  clear(): void {
    this.#expiresMs.clear()
    this.#unsent = []
  }
}
