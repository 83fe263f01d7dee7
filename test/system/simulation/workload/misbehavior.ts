/**
 * What the shipped client never does with a lease. Stand-ins leave offers unclaimed, renew too late, vanish while they
 * hold a lease or wait for one, and repeat requests that were already answered.
 */
import { type Acquire, fencingToken, OFFERED, OK, OP } from '@leasehold/protocol'
import { tokenOf } from '../../../support/replies.js'
import { pickName, pickTerms, THINK_MS } from './lease-workload.js'
import type { StandIn } from './stand-in.js'

const TTLS_MS = [300, 300, 800, 1_500, 3_000]

export async function misbehave(client: StandIn): Promise<void> {
  const { rng, sim } = client
  while (!sim.finishing) {
    await sim.scheduler.sleep(rng.tailed(2 * THINK_MS, 10 * THINK_MS))
    if (rng.chance(0.02)) client.restart()
    await abuseLease(client, pickName(rng))
  }
}

async function abuseLease(client: StandIn, name: string): Promise<void> {
  const { rng, sim, name: principal } = client
  const { slots, ...terms } = pickTerms(rng, name)
  const ttlMs = rng.pick(TTLS_MS)
  const params = { op: OP.acquire, principal, name, holder: principal, ttlMs, ...terms, ...(slots > 1 && { slots }) }
  const { token: request, done } = client.request()
  if (terms.waitMs > 0 && rng.chance(0.1)) sim.scheduler.after(rng.int(terms.waitMs), () => client.disconnect())
  const answer = await client.call((): Acquire => ({ ...params, request: request() }), terms.waitMs)
  // It never cancels.
  if (answer === null) return client.restart()
  done()
  if (answer.code !== OK && (answer.code !== OFFERED || rng.chance(0.25))) return
  const token = fencingToken(tokenOf(answer))
  const renew = () => client.call(() => ({ op: OP.renew, principal, name, token }))
  if (answer.code === OFFERED && (await renew())?.code !== OK) return
  // Some of these renewals race with the expiry, and some are too late.
  for (let uses = rng.int(4); uses > 0; uses--) {
    await sim.scheduler.sleep(ttlMs * (rng.chance(0.25) ? rng.between(0.8, 2) : rng.between(0, 0.5)))
    if ((await renew())?.code !== OK) return
  }
  if (rng.chance(0.4)) return
  sim.mutualExclusion.recordRelease(token)
  await client.call(() => ({ op: OP.release, principal, name, token }))
}
