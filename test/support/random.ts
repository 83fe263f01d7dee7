import { SeededRandom } from '@leasehold/client/testing'

/** A generator for a small seed. Neighboring seeds give unrelated sequences. */
export const seeded = (seed: number): SeededRandom => new SeededRandom(seed * 2_654_435_761)

/** Returns a function that draws numbers in [0, 1). */
export function seededDraw(seed: number): () => number {
  const random = new SeededRandom(seed)
  return () => random.next()
}
