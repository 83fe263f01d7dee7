/** The seeded random number generator behind every choice in a simulation. */
import { SeededRandom } from '@leasehold/client/testing'

/** Decorrelates adjacent seeds (the finalizer of MurmurHash3, by Austin Appleby, public domain). */
function spread(seed: number): number {
  let h = seed | 0
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b)
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35)
  return h ^ (h >>> 16)
}

export class Prng extends SeededRandom {
  constructor(seed: number) {
    super(spread(seed))
  }

  /** Returns an integer in [0, below). */
  int(below: number): number {
    return Math.floor(this.next() * below)
  }

  chance(probability: number): boolean {
    return this.next() < probability
  }

  pick<T>(list: readonly T[]): T {
    return list[this.int(list.length)]!
  }

  /** Returns a long-tailed latency: near `usual` 95% of the time, otherwise up to `most`. */
  tailed(usual: number, most: number): number {
    const x = this.next()
    return x < 0.95 ? usual * (0.5 + x) : usual + (most - usual) * this.next()
  }

  /** Returns an independent generator, so that components do not affect each other's random choices. */
  fork(): Prng {
    return new Prng(this.int(0x1_0000_0000))
  }
}
