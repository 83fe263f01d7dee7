/**
 * Names of changes of keys that were executed, so that a request that is repeated is not executed again: for some minutes, and within a bound, past which the
 * oldest are forgotten. A name is known by 53 bits of its hash.
 */
import { QUOTA_LIMITS as L } from '../limits.js'

export class AdjustmentDedup {
  /** Until when each is remembered; oldest first. */
  readonly #untilMs = new Map<number, number>()
  /** Not told to other members yet. */
  #fresh: number[] = []
  /** Not on disk yet. */
  #unkept: number[] = []

  get count(): number {
    return this.#untilMs.size
  }

  /** Whether it was there. From now on it is. */
  add(name: number, nowMs: number): boolean {
    if (this.#knows(name, nowMs)) return true
    this.learn(name, nowMs)
    this.#fresh.push(name)
    return false
  }

  #knows(name: number, nowMs: number): boolean {
    return (this.#untilMs.get(name) ?? nowMs) > nowMs
  }

  /** As another member says, or a file. */
  learn(name: number, nowMs: number): void {
    if (!this.#knows(name, nowMs)) this.#unkept.push(name)
    this.#untilMs.delete(name)
    this.#untilMs.set(name, nowMs + L.keySettledMs)
    this.sweep(nowMs)
  }

  /** Forgets those whose time is over, or that are too many. */
  sweep(nowMs: number): void {
    for (const [oldest, untilMs] of this.#untilMs) {
      if (untilMs > nowMs && this.#untilMs.size <= L.keySettledMax) break
      this.#untilMs.delete(oldest)
    }
  }

  /** Those that others have not heard of, the oldest first. */
  changes(most: number): readonly number[] {
    return this.#fresh.splice(0, most)
  }

  /** Those to be written down: the new ones, or all. */
  unkept(all: boolean, nowMs: number): readonly number[] {
    const fresh = this.#unkept.splice(0)
    return (all ? [...this.#untilMs.keys()] : fresh).filter((name) => this.#knows(name, nowMs))
  }

  /** All are to be told again. */
  remark(): void {
    this.#fresh = [...this.#untilMs.keys()]
  }

  clear(): void {
    this.#untilMs.clear()
    this.#fresh = []
  }
}
