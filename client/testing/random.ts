/** Seeded pseudorandom numbers, for reproducible tests. */
import type { Random } from '@leasehold/server/ports'

/** The Mulberry32 generator (Ettinger). Its 32 bits of state are enough for tests, but not for secrets. */
export class SeededRandom implements Random {
  #state: number

  constructor(seed: number) {
    this.#state = seed | 0
  }

  /** Returns a number in [0, 1). */
  next(): number {
    this.#state = (this.#state + 0x6d2b79f5) | 0
    let t = Math.imul(this.#state ^ (this.#state >>> 15), 1 | this.#state)
    t = (t + Math.imul(t ^ (t >>> 7), 61 | t)) ^ t
    return ((t ^ (t >>> 14)) >>> 0) / 0x1_0000_0000
  }

  /** Returns `count` pseudorandom bytes. */
  bytes(count: number): Uint8Array {
    return Uint8Array.from({ length: count }, () => Math.floor(this.next() * 256))
  }

  /** Returns a number in [min, max). */
  between(min: number, max: number): number {
    return min + this.next() * (max - min)
  }
}
