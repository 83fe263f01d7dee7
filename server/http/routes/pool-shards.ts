/** The routes of shards: which workers a tenant has, and why. Shards of the isolated class are assigned and freed here. */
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
import type { App } from '../app.js'
import type { Context } from '../context.js'
import { parseRequestToken, submitCommand } from '../dispatch/mutation.js'
import { readState } from '../dispatch/read.js'
import { sendBody } from '../request/content-negotiation.js'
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
import { poolNotFoundDetail, shardBody } from './pool-responses.js'
import { POOL_WRITE_ERRORS, readPool } from './pools.js'

const LOOKUP_ERRORS = ['POOL_NOT_FOUND', 'SHARD_NOT_FOUND', 'NO_QUORUM'] as const

export function shardRoutes(app: App, context: Context): void {
  getRoutes(app, context)
  listRoute(app, context)
  assignRoute(app, context)
  freeRoute(app, context)
}

function getRoutes(app: App, context: Context): void {
  app.get(
    '/v1/pools/:name/shards/:tenant',
    {
      config: { op: OP.shardGet },
      schema: {
        summary: 'The workers of a tenant',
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
      sendBody(reply, request.span.medium, 200, body)
      return reply
    },
  )
  app.get(
    '/v1/pools/:name/explain/:tenant',
    {
      config: { op: OP.shardGet },
      schema: {
        summary: 'Why a tenant has its workers',
        description: 'Of the isolated class, whose shards are kept as they were assigned, there is no deal to tell of.',
        params: ShardParams,
        querystring: NoQuery,
        response: responses({ 200: ExplainResponse }, LOOKUP_ERRORS),
      },
    },
    async (request, reply) => {
      const tenant = checkTenant(request.params.tenant)
      const { map, fields } = await readShard(context, request, tenant)
      const { zones, deal } = map.spec.class === 'isolated' ? { zones: [], deal: [] } : explain(map, tenant)
      sendBody(reply, request.span.medium, 200, { ...shardBody(tenant, fields), zones, deal })
      return reply
    },
  )
}

/** The shard as the library's shardOf returns it: the spares take over if all members are down. */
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
        summary: 'Shards that were assigned, in the order of the tenants',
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
        throw new ProtocolError(
          'SHARD_NOT_FOUND',
          `${name} is of the stateless class: every tenant has a shard, and none is kept`,
        )
      })
      sendBody(reply, request.span.medium, 200, {
        shards: shards.map(({ tenant, shard }) => shardBody(tenant, shard)),
        next,
      })
      return reply
    },
  )
}

function assignRoute(app: App, context: Context): void {
  app.put(
    '/v1/pools/:name/shards/:tenant',
    {
      config: { op: OP.shardAssign },
      // It has no fields, and may be left out.
      preValidation: async (request) => {
        if (request.body === undefined) request.body = {}
      },
      schema: {
        summary: 'Give a tenant workers that no other one has all of',
        description: 'Of the isolated class. A tenant that has a shard keeps it.',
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
}

function freeRoute(app: App, context: Context): void {
  app.delete(
    '/v1/pools/:name/shards/:tenant',
    {
      config: { op: OP.shardFree },
      schema: {
        summary: 'Take the shard of a tenant back',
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
