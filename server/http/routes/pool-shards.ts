/** Shard routes: look up and explain a tenant's shard, and list, assign and free the shards of isolated pools. */
import {
  checkName,
  checkTenant,
  deckOf,
  LIMITS,
  lookbackOf,
  OP,
  type PoolMap,
  ProtocolError,
  type ShardFields,
  targetsOf,
  WORKER,
} from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import { explain } from '../../forecast/index.js'
import type { App, Context } from '../context.js'
import { parseRequestToken, submitCommand } from '../dispatch/mutation.js'
import { poolNotFoundDetail, shardBody } from '../dispatch/pool-responses.js'
import { readState } from '../dispatch/read.js'
import { defaultToEmptyBody, sendOk } from '../request/content-negotiation.js'
import { Exact, IdempotentHeaders, NameParams, NoQuery, responses } from '../schemas/common.js'
import {
  AssignedShard,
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
        summary: "Get a tenant's shard",
        description:
          'Workers that are up come first. In a stateless pool, spares take over if the whole shard is down.',
        params: ShardParams,
        querystring: ShardQuery,
        response: responses({ 200: Shard }, [...LOOKUP_ERRORS, 'POOL_CONFLICT']),
      },
    },
    async (request, reply) => {
      const tenant = checkTenant(request.params.tenant)
      const { map, fields } = await readShard(context, request, tenant)
      const [ids, version, flags] =
        request.query.lookback === 'true' ? lookbackTargets(map, tenant) : routingTargets(map, tenant, fields)
      const up = new Set(map.workers.filter(({ state }) => state === WORKER.up).map(({ id }) => id))
      const down = ids.filter((id) => id !== '' && !up.has(id))
      const body = { ...shardBody(tenant, [[...ids.filter((id) => up.has(id)), ...down], version, flags]), down }
      return sendOk(request, reply, body)
    },
  )
  app.get(
    '/v1/pools/:name/explain/:tenant',
    {
      config: { op: OP.shardGet },
      schema: {
        summary: "Explain how a tenant's workers were chosen",
        description: 'In an isolated pool, shards are stored rather than computed, so zones and deal are empty.',
        params: ShardParams,
        querystring: NoQuery,
        response: responses({ 200: ExplainResponse }, LOOKUP_ERRORS),
      },
    },
    async (request, reply) => {
      const tenant = checkTenant(request.params.tenant)
      const { map, fields } = await readShard(context, request, tenant)
      const { zones, deal } = map.spec.class === 'isolated' ? { zones: [], deal: [] } : explain(map, tenant)
      return sendOk(request, reply, { ...shardBody(tenant, fields), zones, deal })
    },
  )
}

/** The same workers as the client's `shardOf`: spares take over if the whole shard is down. */
function routingTargets(map: PoolMap, tenant: string, fields: ShardFields): ShardFields {
  const { workers, spec } = map
  const [members, version, flags] = fields
  if (spec.class === 'isolated' || workers.some(({ id, state }) => state === WORKER.up && members.includes(id)))
    return fields
  const serving = workers.filter(({ state }) => state !== WORKER.forgotten).length
  const targets = targetsOf(deckOf(map).shardOf(tenant), workers, spec.shardSize + spec.replacementsMax, serving)
  return [targets.map((at) => workers[at]!.id), version, flags]
}

/** Throws ProtocolError POOL_CONFLICT for an isolated pool. */
function lookbackTargets(map: PoolMap, tenant: string): ShardFields {
  if (map.spec.class === 'isolated') {
    throw new ProtocolError(
      'POOL_CONFLICT',
      `lookback needs a stateless pool, and ${map.name} is isolated; ask without it`,
    )
  }
  const found = lookbackOf(map, tenant)
  const short = found.filter(({ state }) => state !== WORKER.forgotten).length < map.spec.shardSize
  return [found.map(({ id }) => id), map.version, short ? ['short'] : []]
}

interface ShardLookup {
  readonly map: PoolMap
  readonly fields: ShardFields
}

/** Throws ProtocolError POOL_NOT_FOUND, SHARD_NOT_FOUND, and what readState throws. */
export async function readShard(
  context: Context,
  request: FastifyRequest<{ Params: { name: string } }>,
  tenant: string,
): Promise<ShardLookup> {
  const { map } = await readPool(context, request, request.params.name)
  return { map, fields: context.intake.shards.find({ name: map.name, tenant }) }
}

function listRoute(app: App, context: Context): void {
  app.get(
    '/v1/pools/:name/shards',
    {
      config: { op: OP.poolList },
      schema: {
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
        summary: 'Assign a shard to a tenant of an isolated pool',
        description: 'It shares at most overlapMax workers with any other shard. A tenant that has a shard keeps it.',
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
    (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const tenant = checkTenant(request.params.tenant)
      const { principal } = request.span
      const command = {
        op: OP.shardAssign,
        principal,
        name,
        tenant,
        request: parseRequestToken(context, request),
      } as const
      return submitCommand(context, request, reply, command)
    },
  )
  app.delete(
    '/v1/pools/:name/shards/:tenant',
    {
      config: { op: OP.shardFree },
      schema: {
        summary: "Free a tenant's shard in an isolated pool",
        params: ShardParams,
        querystring: NoQuery,
        headers: IdempotentHeaders,
        response: responses({ 200: ShardFreed }, ['POOL_NOT_FOUND', ...POOL_WRITE_ERRORS]),
      },
    },
    (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const tenant = checkTenant(request.params.tenant)
      const { principal } = request.span
      const command = {
        op: OP.shardFree,
        principal,
        name,
        tenant,
        request: parseRequestToken(context, request),
      } as const
      return submitCommand(context, request, reply, command)
    },
  )
}
