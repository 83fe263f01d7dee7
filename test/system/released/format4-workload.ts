/** Writes and reads back, over HTTP, what format 4 added: slots, pauses, blocks, routing, expiring keys and groups. */
import { type Body, DAY_MS, request, withoutTimeLeft } from './workload.js'

export interface Format4State {
  /** Responses by path, without the times that run down. */
  readonly controls: Readonly<Record<string, Body>>
}

const SEMAPHORE = '/v1/leases/exports'
const PAUSED = '/v1/quotas/paused'
const BLOCKS = '/v1/quotas/customers/blocks'
const ROUTED = '/v1/pools/routed'

/** Needs the quota that `useKeys` creates. */
export async function useControls(url: string): Promise<void> {
  for (const holder of ['a', 'b', 'c']) await request(url, 'PUT', SEMAPHORE, { holder, slots: 5, ttlMs: DAY_MS })
  await request(url, 'PUT', PAUSED, { bandwidths: [{ tokens: 1, perMs: 31 * DAY_MS, burst: 10 }] })
  await request(url, 'PUT', `${PAUSED}/pause`, { durationMs: DAY_MS })
  await request(url, 'PUT', `${BLOCKS}/initech`, { durationMs: DAY_MS })
  await request(url, 'PUT', ROUTED, { shardSize: 2, settleMs: 0, metaBytesMax: 32, sizedTenantsMax: 4 })
  for (let at = 0; at < 6; at++)
    await request(url, 'PUT', `${ROUTED}/workers/w${at}`, { meta: `host-${at}:80`, ttlMs: DAY_MS })
  await request(url, 'PUT', `${ROUTED}/workers/w1/cordon`)
  await request(url, 'PUT', `${ROUTED}/sizes/large`, { size: 4 })
  await request(url, 'POST', '/v1/access/keys', { principal: 'contractor', ttlMs: 3_650 * DAY_MS })
  const rules = [{ prefix: 'ops/', verbs: ['quota:control'] }]
  await request(url, 'PUT', '/v1/access/roles/operators', { rules, principals: ['group:ops'] })
}

export async function format4StateAt(url: string): Promise<Format4State> {
  const ofPool = ['', '/workers', '/sizes', '/shards/large', '/shards/small'].map((rest) => ROUTED + rest)
  const controls: Record<string, Body> = {}
  for (const path of [SEMAPHORE, PAUSED, BLOCKS, ...ofPool])
    controls[path] = withoutTimeLeft(await request(url, 'GET', path))
  return { controls }
}
