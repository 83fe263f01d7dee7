/** The seed of all randomized tests. `npm run soak` runs the tests that import it with fresh seeds. */

/** Leaves room for tests that count up from the seed. */
export const SEED_MAX = 2 ** 30

/** TEST_SEED, or 1 by default. */
export const SEED = seedOf(process.env.TEST_SEED ?? '1', 'TEST_SEED')

/** Parses the value of the flag or variable `name`. */
export function seedOf(text: string, name: string): number {
  const seed = Number(text)
  if (!Number.isInteger(seed) || seed < 1 || seed > SEED_MAX)
    throw new Error(`${name} must be an integer from 1 to 2^30, got "${text}"`)
  return seed
}

/** Whether the time budget of `npm run soak -- --minutes M` has passed. */
export const isTimeUp = (): boolean => Date.now() >= Number(process.env.TEST_UNTIL_MS ?? Number.POSITIVE_INFINITY)

/** Yields `count` consecutive seeds from SEED. If the time is up, it stops early, but not before `countMin`. */
export function* consecutiveSeeds(count: number, countMin = 1): Generator<number> {
  for (let at = 0; at < count && (at < countMin || !isTimeUp()); at++) yield SEED + at
}
