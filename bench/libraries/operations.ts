/** Turns a library's lock or rate limiter into a load's unit, after verifying that it locks or limits. */
import { randomInt, randomUUID } from 'node:crypto'
import type { Client } from '@leasehold/client'
import type { Unit } from '../load/driver.js'
import { customerKeys } from '../raw/takes.js'

export const TTL_MS = 30_000
export const KEYS = customerKeys(1_000)
export const WINDOW_MS = 86_400_000
/** Tokens per key and window. Nothing is denied under `open`, and `tight` is for verifying. */
export const QUOTAS = { open: 1_000_000, tight: 3 } as const

/** Runs the work under the lock. Rejects at once if it is held. */
export type Lock = (name: string, work: () => Promise<void>) => Promise<unknown>
/** Resolves with whether one token was admitted. */
export type Limiter = (quota: keyof typeof QUOTAS, key: string) => Promise<boolean>

const noWork = async (): Promise<void> => {}

export async function lockCycles(library: string, lock: Lock): Promise<Unit> {
  const prefix = `bench/${randomUUID().slice(0, 8)}`
  let holders = 0
  await lock(prefix, async () => {
    holders++
    await lock(prefix, async () => void holders++).catch(() => {})
  })
  if (holders !== 1) throw new Error(`${library} granted a lock to ${holders} holders`)
  // Rejects unless the lock was released.
  await lock(prefix, noWork)
  let next = 0
  return (_, done) =>
    void lock(`${prefix}-${next++}`, noWork).then(
      () => done(true),
      () => done(false),
    )
}

export async function createQuotas(client: Client): Promise<void> {
  for (const [name, tokens] of Object.entries(QUOTAS))
    await client.setQuota(name, { perKey: true, bandwidths: [{ tokens, perMs: WINDOW_MS, burst: tokens }] })
}

export const leaseholdLimiter =
  (client: Client): Limiter =>
  (quota, key) =>
    client.admit(quota, key).then(({ admitted }) => admitted)

export async function takes(library: string, take: Limiter): Promise<Unit> {
  const key = randomUUID()
  let admitted = 0
  for (let i = 0; i < 2 * QUOTAS.tight; i++) if (await take('tight', key)) admitted++
  if (admitted !== QUOTAS.tight)
    throw new Error(`${library} admitted ${admitted} takes under a limit of ${QUOTAS.tight}`)
  // Clients that run together must not all use the same key at once.
  let next = randomInt(KEYS.length)
  return (_, done) => void take('open', KEYS[next++ % KEYS.length]!).then(done, () => done(false))
}
