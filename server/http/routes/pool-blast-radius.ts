/**
 * What the loss of some workers of a pool, of a zone, or of all workers of one tenant takes from the others: counted over a sample, beside
 * the formula. Must never keep anybody waiting who renews meanwhile: it counts for a few milliseconds at a time.
 */
import {
  checkTenant,
  checkWorkerId,
  checkZone,
  deckOf,
  OP,
  type PoolMap,
  ProtocolError,
  zonesOf,
} from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import { Census, lossRows, madeUpTenants, overlapRows, rowsOf } from '../../forecast/index.js'
import type { App } from '../app.js'
import type { Context } from '../context.js'
import { sendBody } from '../request/content-negotiation.js'
import { NameParams, responses } from '../schemas/common.js'
import { BlastAnswer, BlastQuery, SAMPLE } from '../schemas/pool.js'
import { readShard } from './pool-shards.js'
import { readPool } from './pools.js'

const STRETCH_MS = 2
const PAGE = 500

export function blastRoute(app: App, context: Context): void {
  app.get(
    '/v1/pools/:name/blast-radius',
    {
      config: { op: OP.poolGet },
      schema: {
        summary: 'Which part of the tenants the loss of some workers touches',
        description: 'Of these workers, of a zone, of all workers of one tenant, or of them together.',
        params: NameParams,
        querystring: BlastQuery,
        response: responses({ 200: BlastAnswer }, ['POOL_NOT_FOUND', 'SHARD_NOT_FOUND', 'NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const { sample = SAMPLE.default } = request.query
      const { map } = await readPool(context, request, request.params.name)
      const lost = await lostOf(context, request, map)
      const census = new Census(map.workers.length, map.spec.shardSize, (worker) => lost.has(worker))
      await count(context, map, census, sample, request.query.tenant)
      sendBody(reply, request.span.medium, 200, answerOf(map, lost, census))
      return reply
    },
  )
}

type Asked = FastifyRequest<{
  Params: { name: string }
  Querystring: { workers?: string; zone?: string; tenant?: string }
}>

/** Indexes of the workers that are taken for lost. Throws ProtocolError INVALID_ARGUMENT for those who are not there. */
async function lostOf(context: Context, request: Asked, { name, workers }: PoolMap): Promise<ReadonlySet<number>> {
  const { workers: ids, zone, tenant } = request.query
  if (ids === undefined && zone === undefined && tenant === undefined)
    throw new ProtocolError('INVALID_ARGUMENT', 'say who is lost: workers=, zone= or tenant=')
  const named = ids === undefined ? [] : ids.split(',').map((id) => checkWorkerId(id, 'workers'))
  if (tenant !== undefined) named.push(...(await readShard(context, request, checkTenant(tenant))).fields[0])
  const places = new Map(workers.map(({ id }, at) => [id, at]))
  const lost = new Set<number>()
  for (const id of named.filter((one) => one !== '')) {
    const place = places.get(id)
    if (place === undefined) throw new ProtocolError('INVALID_ARGUMENT', `workers: ${id} is not in the map of ${name}`)
    lost.add(place)
  }
  if (zone === undefined) return lost
  const inZone = zonesOf(workers).find((one) => one.name === checkZone(zone))
  if (inZone === undefined) throw new ProtocolError('INVALID_ARGUMENT', `zone: no worker of ${name} is in ${zone}`)
  for (const worker of inZone.cards) lost.add(worker)
  return lost
}

/** Whoever brings down his own workers is none of those who suffer from it. */
async function count(
  { clock, replica }: Context,
  map: PoolMap,
  census: Census,
  sample: number,
  but: string | undefined,
): Promise<void> {
  const shards = map.spec.class === 'isolated' ? kept(replica, map, sample) : dealt(map, sample)
  let restMs = clock.monotonicMs() + STRETCH_MS
  for (const [tenant, members] of shards) {
    if (tenant !== but) census.add(members)
    if (clock.monotonicMs() < restMs) continue
    await new Promise<void>((resolve) => clock.soon(resolve))
    restMs = clock.monotonicMs() + STRETCH_MS
  }
}

type Shards = Generator<readonly [tenant: string, members: readonly number[]], void>

function* dealt(map: PoolMap, sample: number): Shards {
  const deck = deckOf(map)
  for (const tenant of madeUpTenants(sample)) yield [tenant, deck.shardOf(tenant).members]
}

/** The applied state may be another object after each rest. */
function* kept(replica: Context['replica'], { name, workers }: PoolMap, sample: number): Shards {
  const places = new Map(workers.map(({ id }, at) => [id, at]))
  let left = sample
  for (let after: string | null = null; left > 0; left -= PAGE) {
    const page = replica.state.listShards(name, { after, limit: Math.min(PAGE, left) })
    for (const { tenant, shard } of page.shards) {
      const members = shard[0].map((id) => places.get(id))
      yield [tenant, members.filter((member) => member !== undefined)]
    }
    after = page.next
    if (after === null) return
  }
}

function answerOf({ version, workers, spec }: PoolMap, lost: ReadonlySet<number>, census: Census): object {
  const { shardSize } = spec
  const isolated = spec.class === 'isolated'
  return {
    version,
    lost: [...lost].map((worker) => workers[worker]!.id).sort(),
    tenants: { sample: census.tenants, ...census.touched },
    loss: isolated ? rowsOf(census.lost, null) : lossRows(census, workers, shardSize, (worker) => lost.has(worker)),
    overlap: isolated ? rowsOf(census.shared, null) : overlapRows(census, workers, shardSize),
  }
}
