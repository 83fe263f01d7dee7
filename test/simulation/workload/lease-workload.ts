/**
 * The lease workload: clients acquire, wait, claim, renew, transfer, release, cancel, restart, read and revoke. Some
 * names are exclusive, and the others are shared with equal or mixed `slots`.
 */
import { type Acquire, fencingToken, leaseInfoOf, OFFERED, OK, OP, type Revoke } from '@leasehold/protocol'
import { tokenOf } from '../../support/replies.js'
import type { Client } from './client.js'

/** The values of `slots` that acquires of each name choose from. Earlier names are more contended. */
const SLOTS: Readonly<Record<string, readonly number[]>> = {
  'hot/a': [1],
  'hot/disputed': [2, 2, 3, 3, 4],
  'warm/read-write': [1, 5, 5, 5],
  'warm/semaphore': [2],
  'cold/e': [1],
  'cold/f': [1],
}
export const NAMES = Object.keys(SLOTS)
/** The most grants, offers and lock-delays that can exist at once. */
export const HOLDERS_MAX = Object.values(SLOTS).reduce((sum, slots) => sum + Math.max(...slots), 0)
const TTLS_MS = [300, 800, 1_500, 3_000, 6_000]
const WAITS_MS = [0, 0, 500, 2_000, 6_000]
const THINK_MS = 300

export async function runLeaseWorkload(client: Client, clients: number): Promise<void> {
  const { rng, sim } = client
  while (!sim.finishing) {
    await sim.scheduler.sleep(rng.tailed(THINK_MS, 10 * THINK_MS))
    const roll = rng.next()
    // Skew toward the first names, to create contention.
    const name = NAMES[Math.min(rng.int(NAMES.length), rng.int(NAMES.length))]!
    if (roll < 0.15) await client.get(name)
    else if (roll < 0.18) await revoke(client, name)
    else if (roll < 0.2) client.restart()
    else await runLease(client, name, clients)
  }
}

/** Revokes all holders, or one that a read returned, which may be gone by then. */
async function revoke(client: Client, name: string): Promise<void> {
  const view = client.rng.chance(0.5) ? await client.get(name) : null
  const target = { name, ...(view ? { token: client.rng.pick(leaseInfoOf(view).holders).token } : {}) }
  const { token, done } = client.request()
  const answer = await client.call(
    (): Revoke => ({ op: OP.revoke, principal: client.name, ...target, request: token() }),
  )
  if (answer !== null) done()
}

const holderOf = (number: number): string => `h${number}`

/** Runs one lease from acquire to its end. */
async function runLease(client: Client, name: string, clients: number): Promise<void> {
  const { rng } = client
  const slots = rng.pick(SLOTS[name]!)
  const params: Omit<Acquire, 'request'> = {
    op: OP.acquire,
    principal: client.name,
    name,
    holder: holderOf(client.number),
    ttlMs: rng.pick(TTLS_MS),
    waitMs: rng.pick(WAITS_MS),
    priority: rng.chance(0.8) ? 0 : rng.int(5) - 2,
    lockDelayMs: rng.chance(0.9) ? 0 : rng.int(1_500),
    meta: rng.chance(0.8) ? null : `at ${client.name}`,
    ...(slots > 1 ? { slots } : {}),
  }
  const { token: request, key, scope, done } = client.request()
  let cancelled = false
  let grantedToken: number | null = null
  const onGrant = (token: number): boolean => {
    if (!cancelled) grantedToken = token
    return !cancelled
  }
  const acquiring = client.call((): Acquire => ({ ...params, request: request() }), params.waitMs, onGrant)
  const cancel = async (): Promise<void> => {
    cancelled = true
    if (grantedToken !== null) client.sim.mutualExclusion.recordRelease(grantedToken)
    const answer = await client.call(() => ({ op: OP.cancelWait, principal: client.name, scope, key }))
    if (answer !== null) done()
  }
  // Some waiters cancel.
  const cancellation =
    params.waitMs > 0 && rng.chance(0.15)
      ? client.sim.scheduler.sleep(rng.between(0, params.waitMs)).then(cancel)
      : Promise.resolve()
  const answer = await acquiring
  await cancellation
  if (answer === null) {
    // After a timeout, half of the clients cancel and the rest disappear.
    if (!cancelled && rng.chance(0.5)) await cancel()
    return
  }
  done()
  if (cancelled || (answer.code !== OK && answer.code !== OFFERED)) return
  await use(client, name, tokenOf(answer), answer.code === OFFERED, params.ttlMs, clients)
}

async function use(client: Client, name: string, raw: number, offered: boolean, ttlMs: number, clients: number) {
  const { rng, sim } = client
  const { mutualExclusion, scheduler } = sim
  const token = fencingToken(raw)
  const principal = client.name
  const renew = () => client.call(() => ({ op: OP.renew, principal, name, token }))
  // Some clients never claim their offer.
  if (offered && rng.chance(0.1)) return
  if (offered && (await renew())?.code !== OK) return
  for (let uses = rng.int(4); uses > 0; uses--) {
    await scheduler.sleep(ttlMs * rng.between(0, 0.7))
    if ((await renew())?.code !== OK) return
  }
  await scheduler.sleep(rng.between(0, ttlMs / 4))
  const end = rng.next()
  // Some holders stop renewing, and some of those renew too late.
  if (end < 0.25) {
    if (end > 0.15) return
    await scheduler.sleep(ttlMs * rng.between(0.8, 2))
    await renew()
    return
  }
  mutualExclusion.recordRelease(raw)
  if (end < 0.45) {
    const to = holderOf(rng.int(clients))
    const transferred = await client.call(() => ({ op: OP.transfer, principal, name, token, to }))
    if (transferred?.code === OK) return
  }
  await client.call(() => ({ op: OP.release, principal, name, token }))
}
