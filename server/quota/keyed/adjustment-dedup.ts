/**
 * The IDs of executed adjustments, so that a repeated request is not executed twice. An ID is 53 bits of the hash of
 * quota, key and request token. IDs expire after `keyDedupMs`; beyond the maximum the oldest are dropped.
 */
import { QUOTA_LIMITS as L } from '../limits.js'

export class AdjustmentDedup {
  readonly #max: number
  /** Expiry time by ID, oldest first. */
  readonly #expiresMs = new Map<number, number>()
  /** IDs not yet replicated to other members. */
  #unsent: number[] = []
  /** IDs not yet written to disk. */
  #unsaved: number[] = []

  constructor(max: number) {
    this.#max = max
  }

  get count(): number {
    return this.#expiresMs.size
  }

  /** Records an adjustment that this member is about to execute. Returns true if it is a duplicate. */
  add(id: number, nowMs: number): boolean {
    if (this.#has(id, nowMs)) return true
    this.insert(id, nowMs)
    this.#unsent.push(id)
    return false
  }

  #has(id: number, nowMs: number): boolean {
    return (this.#expiresMs.get(id) ?? nowMs) > nowMs
  }

  /** Records an ID without queuing it for replication, as for one from another member or from disk. */
  insert(id: number, nowMs: number): void {
    if (!this.#has(id, nowMs)) this.#unsaved.push(id)
    this.#expiresMs.delete(id)
    this.#expiresMs.set(id, nowMs + L.keyDedupMs)
    this.sweep(nowMs)
  }

  /** Drops IDs that have expired or exceed the size limit. */
  sweep(nowMs: number): void {
    for (const [oldest, expiresMs] of this.#expiresMs) {
      if (expiresMs > nowMs && this.#expiresMs.size <= this.#max) break
      this.#expiresMs.delete(oldest)
    }
  }

  /** Returns up to `max` IDs to replicate, oldest first, and marks them as sent. */
  drainUnsent(max: number): readonly number[] {
    return this.#unsent.splice(0, max)
  }

  /** Returns the IDs to write to disk, either the new ones or all, and marks them as saved. */
  drainUnsaved(all: boolean, nowMs: number): readonly number[] {
    const unsaved = this.#unsaved.splice(0)
    return (all ? [...this.#expiresMs.keys()] : unsaved).filter((id) => this.#has(id, nowMs))
  }

  /** Queues every ID for replication, for a full sync. */
  markAllUnsent(): void {
    this.#unsent = [...this.#expiresMs.keys()]
  }

  clear(): void {
    this.#expiresMs.clear()
    this.#unsent = []
  }
}
