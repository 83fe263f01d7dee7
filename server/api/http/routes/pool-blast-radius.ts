/**
 * Estimates how tenants are affected by the loss of some workers, a zone, or one tenant's shard and spares, both from a
 * sample and by formula. Counting yields the event loop every few milliseconds, so that renewals are not delayed.
 */

import {
  checkName,
  checkTenant,
  checkZone,
  OP,
  type PoolMap,
  ProtocolError,
  sharderOf,
  shardSizeOf,
  WORKER,
  zonesOf,
} from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import { lossRows, overlapRows, ShardStats, syntheticTenants, toRows } from '../../../pool/forecast/index.js'
import { poolMapBytes, USE } from '../../intake/index.js'
import type { App, Context } from '../context.js'
import { sendOk } from '../request/content-negotiation.js'
import type { Body } from '../schemas/bodies.js'
import { NameParams, responses } from '../schemas/common.js'
import { AFFECTED_MAX, BlastRadiusQuery, BlastRadiusResponse, SAMPLE } from '../schemas/pool.js'
import { readPool } from './pools.js'

const TIME_SLICE_MS = 2
const PAGE_SIZE = 500

export function blastRadiusRoute(app: App, context: Context): void {
  app.get(
    '/v1/pools/:name/blast-radius',
    {
      config: { op: OP.poolGet },
      schema: {
        operationId: 'getBlastRadius',
        summary: 'Estimate how many tenants the loss of some workers would affect',
        description: 'Give at least one of `workers`, `zone`, `tenant` and `down`. Their workers are combined.',
        params: NameParams,
        querystring: BlastRadiusQuery,
        response: responses({ 200: BlastRadiusResponse }, ['POOL_NOT_FOUND', 'SHARD_NOT_FOUND', 'NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const { sample = SAMPLE.default, offset = 0 } = request.query
      const { map } = await readPool(context, request, request.params.name)
      const lost = resolveLostWorkers(context, request, map)
      const stats = new ShardStats(map.workers.length, map.spec.shardSize, (worker) => lost.has(worker))
      const affected: Affected[] = []
      const free = context.intake.memory.reserve(USE.query, 2 * poolMapBytes(map))
      await visitShards(context, map, sample, (tenant, members) => {
        // The tenant that causes the loss does not count as a victim.
        if (tenant === request.query.tenant) return
        stats.add(members)
        if (map.spec.class !== 'isolated') return
        const left = members.filter((member) => !lost.has(member)).length
        if (left < members.length) affected.push({ tenant, lost: members.length - left, left })
      }).finally(free)
      return sendOk(request, reply, blastRadiusBody(map, lost, stats, affected, offset))
    },
  )
}

type Affected = NonNullable<Body<'BlastRadiusResponse'>['affected']>[number]

type BlastRadiusRequest = FastifyRequest<{ Params: Body<'NameParams'>; Querystring: Body<'BlastRadiusQuery'> }>

/** Indexes of the workers assumed lost. Throws ProtocolError INVALID_ARGUMENT for an unknown worker or zone. */
function resolveLostWorkers(context: Context, request: BlastRadiusRequest, map: PoolMap): ReadonlySet<number> {
  const { name, workers } = map
  const { workers: ids, zone, tenant } = request.query
  const down = request.query.down === 'true'
  if (ids === undefined && zone === undefined && tenant === undefined && !down)
    throw new ProtocolError('INVALID_ARGUMENT', 'specify the lost workers with workers=, zone=, tenant= or down=true')
  const named = ids === undefined ? [] : ids.split(',').map((id) => checkName(id, 'workers'))
  if (tenant !== undefined) named.push(...reachableWorkers(context, map, checkTenant(tenant)))
  const indexById = new Map(workers.map(({ id }, at) => [id, at]))
  const lost = new Set<number>()
  for (const id of named.filter((one) => one !== '')) {
    const index = indexById.get(id)
    if (index === undefined) throw new ProtocolError('INVALID_ARGUMENT', `workers: ${id} is not in the map of ${name}`)
    lost.add(index)
  }
  // The map cannot be used for this, because it also shows cordoned workers as down.
  for (const { id, state } of down ? context.replica.state.poolWorkers(name) : []) {
    const index = indexById.get(id)
    if (state === WORKER.down && index !== undefined) lost.add(index)
  }
  if (zone === undefined) return lost
  const inZone = zonesOf(workers).find((one) => one.name === checkZone(zone))
  if (inZone === undefined) throw new ProtocolError('INVALID_ARGUMENT', `zone: no worker of ${name} is in ${zone}`)
  for (const worker of inZone.cards) lost.add(worker)
  return lost
}

/** The workers that a tenant can crash: its spares replace the first that it does. Throws ProtocolError SHARD_NOT_FOUND. */
function reachableWorkers({ intake }: Context, map: PoolMap, tenant: string): readonly string[] {
  const { name, workers, spec } = map
  if (spec.class === 'isolated') return intake.shards.find({ name, tenant }).workers
  const sharder = sharderOf({ workers, spec: { ...spec, shardSize: shardSizeOf(map, tenant) } })
  const { members, spares } = sharder.shardOf(tenant)
  return [...members, ...spares].map((at) => workers[at]!.id)
}

async function visitShards(
  { clock, replica }: Context,
  map: PoolMap,
  sample: number,
  visit: (tenant: string, members: readonly number[]) => void,
): Promise<void> {
  const shards = map.spec.class === 'isolated' ? assignedShards(replica, map, sample) : computedShards(map, sample)
  let yieldAtMs = clock.monotonicMs() + TIME_SLICE_MS
  for (const [tenant, members] of shards) {
    visit(tenant, members)
    if (clock.monotonicMs() < yieldAtMs) continue
    await new Promise<void>((resolve) => clock.soon(resolve))
    yieldAtMs = clock.monotonicMs() + TIME_SLICE_MS
  }
}

type Shards = Generator<readonly [tenant: string, members: readonly number[]], void>

function* computedShards(map: PoolMap, sample: number): Shards {
  const sharder = sharderOf(map)
  for (const tenant of syntheticTenants(sample)) yield [tenant, sharder.shardOf(tenant).members]
}

/** Reads `replica.state` for each page, because the state may be replaced while the caller yields. */
function* assignedShards(replica: Context['replica'], { name, workers }: PoolMap, sample: number): Shards {
  const indexById = new Map(workers.map(({ id }, at) => [id, at]))
  let left = sample
  for (let after: string | null = null; left > 0; left -= PAGE_SIZE) {
    const page = replica.state.listShards(name, { after, limit: Math.min(PAGE_SIZE, left) })
    for (const { tenant, shard } of page.shards) {
      const members = shard.workers.map((id) => indexById.get(id))
      yield [tenant, members.filter((member) => member !== undefined)]
    }
    after = page.next
    if (after === null) return
  }
}

function blastRadiusBody(
  { version, workers, spec }: PoolMap,
  lost: ReadonlySet<number>,
  stats: ShardStats,
  affected: readonly Affected[],
  offset: number,
): Body<'BlastRadiusResponse'> {
  const { shardSize } = spec
  const isolated = spec.class === 'isolated'
  return {
    version,
    lost: [...lost].map((worker) => workers[worker]!.id).sort(),
    tenants: { sample: stats.tenants, ...stats.impact },
    affected: isolated ? affected.toSorted((a, b) => a.left - b.left).slice(offset, offset + AFFECTED_MAX) : null,
    loss: isolated ? toRows(stats.lost, null) : lossRows(stats, workers, shardSize, (worker) => lost.has(worker)),
    overlap: isolated ? toRows(stats.shared, null) : overlapRows(stats, workers, shardSize),
  }
}
