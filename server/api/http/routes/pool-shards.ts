/** Shard routes: look up and explain a tenant's shard, and list, assign and free the shards of isolated pools. */

import {
  type Card,
  checkName,
  checkTenant,
  LIMITS,
  lookbackOf,
  OP,
  OPERATIONS,
  type PoolMap,
  ProtocolError,
  Sharder,
  type ShardFlag,
  type ShardView,
  shardSizeOf,
  targetsOf,
  WORKER,
} from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import { explain } from '../../../pool/forecast/index.js'
import type { App, Context } from '../context.js'
import { execute } from '../dispatch/mutation.js'
import { poolNotFoundDetail, shardBody } from '../dispatch/pool-responses.js'
import { readState } from '../dispatch/read.js'
import { defaultToEmptyBody, sendOk } from '../request/content-negotiation.js'
import type { Body } from '../schemas/bodies.js'
import { Exact, IdempotentHeaders, NameParams, NoQuery, responses } from '../schemas/common.js'
import {
  AssignedShard,
  ExplainQuery,
  ExplainResponse,
  Shard,
  ShardFreed,
  ShardParams,
  ShardQuery,
  Shards,
  ShardsQuery,
} from '../schemas/pool.js'
import { POOL_WRITE_ERRORS, readPool } from './pools.js'

const LOOKUP_ERRORS = ['POOL_NOT_FOUND', 'SHARD_NOT_FOUND', 'NO_QUORUM'] as const

export function shardRoutes(app: App, context: Context): void {
  getRoutes(app, context)
  listRoute(app, context)
  writeRoutes(app, context)
}

function getRoutes(app: App, context: Context): void {
  app.get(
    '/v1/pools/:name/shards/:tenant',
    {
      config: { op: OP.shardGet },
      schema: {
        operationId: 'getShard',
        summary: "Get a tenant's shard",
        description:
          'Workers that are up come first, and cordoned ones last. In a stateless pool, spares take over if the whole shard is down.',
        params: ShardParams,
        querystring: ShardQuery,
        response: responses({ 200: Shard }, [...LOOKUP_ERRORS, 'POOL_CONFLICT']),
      },
    },
    async (request, reply) => {
      const tenant = checkTenant(request.params.tenant)
      const { map, shard } = await readShard(context, request, tenant)
      const { lookback, size, layer = '' } = request.query
      if (layer !== '') checkName(layer, 'layer')
      const { workers, flags } = findTargets(map, tenant, shard, { lookback: lookback === 'true', size, layer })
      const ordered = workers.toSorted((a, b) => rankOf(a) - rankOf(b))
      const idsOf = (some: readonly Card[]) => some.map(({ id }) => id)
      const body = {
        ...shardBody(tenant, { workers: idsOf(ordered), version: shard.version, flags }),
        down: idsOf(ordered.filter(({ state }) => state !== WORKER.up)),
        cordoned: idsOf(ordered.filter(({ cordoned }) => cordoned)),
        meta: ordered.map(({ meta = null }) => meta),
      }
      return sendOk(request, reply, body)
    },
  )
  app.get(
    '/v1/pools/:name/explain/:tenant',
    {
      config: { op: OP.shardGet },
      schema: {
        operationId: 'explainShard',
        summary: "Explain how a tenant's workers were chosen",
        description: 'In an isolated pool, shards are stored rather than computed, so `zones` and `deal` are empty.',
        params: ShardParams,
        querystring: NoQuery,
        response: responses({ 200: ExplainResponse }, LOOKUP_ERRORS),
      },
    },
    async (request, reply) => sendOk(request, reply, await explainBody(context, request, request.params.tenant)),
  )
  app.get(
    '/v1/pools/:name/explain',
    {
      config: { op: OP.shardGet },
      schema: {
        operationId: 'explainShardByQuery',
        summary: "Explain how a tenant's workers were chosen, with the tenant in the query",
        description: 'Use this for the tenants `.` and `..`, which URL parsers remove from a path.',
        params: NameParams,
        querystring: ExplainQuery,
        response: responses({ 200: ExplainResponse }, LOOKUP_ERRORS),
      },
    },
    async (request, reply) => sendOk(request, reply, await explainBody(context, request, request.query.tenant)),
  )
}

async function explainBody(
  context: Context,
  request: FastifyRequest<{ Params: { name: string } }>,
  given: string,
): Promise<Body<'ExplainResponse'>> {
  const tenant = checkTenant(given)
  const { map, shard } = await readShard(context, request, tenant)
  const spec = { ...map.spec, shardSize: shardSizeOf(map, tenant) }
  const { zones, deal } = spec.class === 'isolated' ? { zones: [], deal: [] } : explain({ ...map, spec }, tenant)
  return { ...shardBody(tenant, shard), zones, deal }
}

interface LookupOptions {
  readonly lookback: boolean
  readonly size: number | undefined
  readonly layer: string
}

const rankOf = ({ state, cordoned }: Card): number => (cordoned ? 2 : state === WORKER.up ? 0 : 1)

/**
 * The same workers as the client's `shardOf`: spares take over if the whole shard is down. `shard` is the shard without
 * options. Throws ProtocolError POOL_CONFLICT if an isolated pool is given any.
 */
function findTargets(
  map: PoolMap,
  tenant: string,
  { workers: members, flags }: ShardView,
  options: LookupOptions,
): { workers: readonly Card[]; flags: readonly ShardFlag[] } {
  const { workers, spec } = map
  const { lookback, layer, size = shardSizeOf(map, tenant) } = options
  const option = lookback ? 'lookback' : options.size !== undefined ? 'size' : layer !== '' ? 'layer' : null
  if (option === null) {
    const plain = members.flatMap((member) => workers.find(({ id }) => id === member) ?? [])
    if (spec.class === 'isolated' || plain.some(({ state }) => state === WORKER.up)) return { workers: plain, flags }
  } else if (spec.class === 'isolated') {
    const detail = `${option} needs a stateless pool, and ${map.name} is isolated; ask without it`
    throw new ProtocolError('POOL_CONFLICT', detail, {
      reason: 'wrongClass',
      values: { required: 'stateless' },
      field: [option],
    })
  }
  const countServing = (cards: readonly Card[]) => cards.filter(({ state }) => state !== WORKER.forgotten).length
  if (lookback) {
    const found = lookbackOf(map, tenant, layer, options.size)
    return { workers: found, flags: countServing(found) < size ? ['short'] : [] }
  }
  const dealt = new Sharder(workers, size, spec.replacementsMax, layer).shardOf(tenant)
  const targets = targetsOf(dealt, workers, size + spec.replacementsMax, countServing(workers))
  return {
    workers: targets.map((at) => workers[at]!),
    flags: (['short', 'uneven'] as const).filter((flag) => dealt[flag]),
  }
}

interface ShardLookup {
  readonly map: PoolMap
  readonly shard: ShardView
}

/** Throws ProtocolError POOL_NOT_FOUND, SHARD_NOT_FOUND, and what readState throws. */
async function readShard(
  context: Context,
  request: FastifyRequest<{ Params: { name: string } }>,
  tenant: string,
): Promise<ShardLookup> {
  const { map } = await readPool(context, request, request.params.name)
  return { map, shard: context.intake.shards.find({ name: map.name, tenant }) }
}

function listRoute(app: App, context: Context): void {
  app.get(
    '/v1/pools/:name/shards',
    {
      config: { op: OP.poolList },
      schema: {
        operationId: 'listShards',
        summary: 'List the assigned shards of an isolated pool in tenant order',
        params: NameParams,
        querystring: ShardsQuery,
        response: responses({ 200: Shards }, LOOKUP_ERRORS),
      },
    },
    async (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const { after, limit = LIMITS.pageDefault } = request.query
      const query = { after: after === undefined ? null : checkTenant(after, 'after'), limit }
      const { shards, next } = await readState(context, request, () => {
        const { state } = context.replica
        const pool = state.pool(name)
        if (pool === null) throw new ProtocolError('POOL_NOT_FOUND', poolNotFoundDetail(name))
        if (pool.spec.class === 'isolated') return state.listShards(name, query)
        throw new ProtocolError('SHARD_NOT_FOUND', `cannot list shards: ${name} is stateless, so none are stored`)
      })
      return sendOk(request, reply, {
        shards: shards.map(({ tenant, shard }) => shardBody(tenant, shard)),
        next,
      })
    },
  )
}

function writeRoutes(app: App, context: Context): void {
  app.put(
    '/v1/pools/:name/shards/:tenant',
    {
      config: { op: OP.shardAssign },
      preValidation: defaultToEmptyBody,
      schema: {
        operationId: 'assignShard',
        summary: 'Assign a shard to a tenant of an isolated pool',
        description:
          'The shard shares at most overlapMax workers with any other. If there is no such shard, the response ' +
          'is 409 POOL_FULL. A tenant that has a shard keeps it.',
        params: ShardParams,
        querystring: NoQuery,
        headers: IdempotentHeaders,
        body: Exact({}),
        response: responses({ 200: AssignedShard }, [
          'POOL_NOT_FOUND',
          'POOL_CONFLICT',
          'POOL_FULL',
          ...POOL_WRITE_ERRORS,
        ]),
      },
    },
    (request, reply) => execute(context, request, reply, OPERATIONS.shardAssign, request.params),
  )
  app.delete(
    '/v1/pools/:name/shards/:tenant',
    {
      config: { op: OP.shardFree },
      schema: {
        operationId: 'freeShard',
        summary: "Free a tenant's shard in an isolated pool",
        params: ShardParams,
        querystring: NoQuery,
        headers: IdempotentHeaders,
        response: responses({ 200: ShardFreed }, ['POOL_NOT_FOUND', ...POOL_WRITE_ERRORS]),
      },
    },
    (request, reply) => execute(context, request, reply, OPERATIONS.shardFree, request.params),
  )
}
