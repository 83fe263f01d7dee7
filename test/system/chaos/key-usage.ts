/** Uses keys of a per-key quota that does not refill during a run, and checks that their usage is remembered. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { ChaosMember } from './member.js'

const QUOTA = 'chaos-keys'
const BURST = 1_000
const ATTEMPTS_MAX = 100
const RETRY_MS = 100

let keys = 0

export class KeyUsage {
  /** The tokens that each key had left after its take. */
  readonly #remaining = new Map<string, number>()

  static async create(member: ChaosMember): Promise<KeyUsage> {
    const spec = { perKey: true, bandwidths: [{ tokens: 1, perMs: 31 * 86_400_000, burst: BURST }] }
    await retry(`${member.name} did not create ${QUOTA}`, async () => (await member.setQuota(QUOTA, spec)) || null)
    return new KeyUsage()
  }

  /** Takes tokens for a new key. A take with an unknown outcome is repeated with another key. */
  async use(member: ChaosMember): Promise<void> {
    await retry(`${member.name} admitted no take`, async () => {
      const [key, cost] = [`key-${++keys}`, 1 + (keys % 100)]
      return (await member.take(QUOTA, key, cost)) ? this.#remaining.set(key, BURST - cost) : null
    })
  }

  /** Rejects if a key has another number of tokens left than after its take. */
  async check(member: ChaosMember): Promise<void> {
    for (const [key, expected] of this.#remaining) {
      const remaining = await retry(`${member.name} did not read ${key}`, () => member.remaining(QUOTA, key))
      if (remaining !== expected) throw new Error(`per-key usage: ${key} has ${remaining} tokens left, not ${expected}`)
    }
  }
}

async function retry<T>(failure: string, attempt: () => Promise<T | null>): Promise<T> {
  for (let attempts = 0; attempts < ATTEMPTS_MAX; attempts++) {
    const result = await attempt()
    if (result !== null) return result
    await sleep(RETRY_MS)
  }
  throw new Error(failure)
}
