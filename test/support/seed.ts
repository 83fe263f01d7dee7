/** The seed of all randomized tests: TEST_SEED, or 1 by default. */
export const SEED = seedOf(process.env.TEST_SEED)

/** Parses a seed. The upper limit leaves room for tests that count up from it. */
export function seedOf(text: string | undefined): number {
  const seed = Number(text ?? 1)
  if (!Number.isInteger(seed) || seed < 1 || seed > 2 ** 30)
    throw new Error(`TEST_SEED must be an integer from 1 to 2^30, got ${text}`)
  return seed
}
