/** The seed of all randomized tests. */
import { spawnSync } from 'node:child_process'

/** TEST_SEED, or 1 by default. */
export const SEED = seedOf(process.env.TEST_SEED)

/** Parses a seed. The upper limit leaves room for tests that count up from it. */
export function seedOf(text: string | undefined): number {
  const seed = Number(text ?? 1)
  if (!Number.isInteger(seed) || seed < 1 || seed > 2 ** 30)
    throw new Error(`TEST_SEED must be an integer from 1 to 2^30, got ${text}`)
  return seed
}

/** Maps a commit hash to a seed from 1 to a million. An empty hash gives 1. */
export const seedOfCommit = (hash: string): number => 1 + (Number.parseInt(hash.slice(0, 8) || '0', 16) % 1_000_000)

/** The seed of the long tests: TEST_SEED if it is set, or else that of the commit that is checked out. */
export function commitSeed(): number {
  if (process.env.TEST_SEED !== undefined) return SEED
  const { status, stdout } = spawnSync('git', ['rev-parse', 'HEAD'], { encoding: 'utf8' })
  return seedOfCommit(status === 0 ? stdout : '')
}
