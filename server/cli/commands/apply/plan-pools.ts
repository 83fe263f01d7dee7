/** Plans the changes of pools. A pool that is in use is never pruned: deleting it would evict its workers. */

import { POOL_REPLACEMENT_FORMAT, type PoolSpec } from '@leasehold/protocol'
import { findSpecConflict } from '../../../machine/pools/spec-conflict.js'
import type { Body } from '../../api/bodies.js'
import type { HttpClient } from '../../api/http-client.js'
import { type PoolBody, poolPath } from '../pool/format.js'
import { type Batch, type Change, findChanges, inBatches, order, type PlanContext } from './changes.js'
import { readAll } from './cluster-state.js'
import type { Section } from './definitions.js'
import { POOLS } from './pool-kind.js'

export async function planPools(
  http: HttpClient,
  section: Section<PoolSpec>,
  context: PlanContext,
): Promise<Batch<PoolSpec>[]> {
  const stored = await readAll<PoolSpec, PoolBody>(http, POOLS, context.caller)
  const changes = findChanges(POOLS, section, stored, context)
  const conflicts = new Map<Change<PoolSpec>, string | null>()
  for (const change of changes) {
    const pool = stored.get(change.name)?.body
    if (pool === undefined) continue
    const { after } = change
    conflicts.set(change, after === null ? describeUse(pool) : await updateConflict(http, pool, after, context.format))
  }
  const model = { conflict: (change: Change<PoolSpec>) => conflicts.get(change) ?? null, apply() {} }
  const { ordered, refused } = order(changes, model, stored.size)
  for (const [{ report }, conflict] of refused) report(conflict)
  return inBatches(ordered, () => true)
}

/** Why the pool must not be pruned, or null. */
export function describeUse({ name, workers, tenants }: PoolBody): string | null {
  const { up = 0, down = 0, waiting = 0 } = workers ?? {}
  const use = up + down + waiting > 0 ? 'workers' : tenants ? 'assigned shards' : null
  return use && `it has ${use}; add it to the file, or run "leasehold pool delete ${name}"`
}

async function updateConflict(
  http: HttpClient,
  pool: PoolBody,
  after: PoolSpec,
  format: number | null,
): Promise<string | null> {
  const { body } = await http.request<Body<'Workers'>>({
    method: 'GET',
    path: poolPath(pool.name, 'workers'),
  })
  const present = body.workers.filter(({ state }) => state !== 'forgotten').map(({ id, meta = null }) => ({ id, meta }))
  const keepsVacant = pool.class === 'isolated' && (format ?? 0) >= POOL_REPLACEMENT_FORMAT
  return findSpecConflict(pool.name, POOLS.specOf(pool), after, {
    published: keepsVacant ? body.workers : present,
    present,
    hasWorkers: body.workers.length > 0,
    sizedTenants: pool.sizedTenants ?? 0,
    tenants: pool.tenants ?? 0,
  })
}
