/** Pool routes: set, update, delete, get, list, and get the map. See also pool-workers.ts and pool-shards.ts. */

import {
  checkName,
  OP,
  OPERATIONS,
  type PoolCrashes,
  type PoolHealth,
  type PoolMap,
  type PoolView,
  ProtocolError,
} from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import { crashWarnings, poolWarnings } from '../../../pool/forecast/index.js'
import { listPools, statusDateMs } from '../../intake/index.js'
import type { App, Context } from '../context.js'
import { execute } from '../dispatch/mutation.js'
import { mapBody, policyBody, poolNotFoundDetail } from '../dispatch/pool-responses.js'
import { readState } from '../dispatch/read.js'
import { executeUpdate } from '../dispatch/update.js'
import { sendOk } from '../request/content-negotiation.js'
import {
  ConditionalHeaders,
  etagOf,
  isNotModified,
  parsePrecondition,
  RevalidationHeaders,
  sendNotModified,
  weakEtagOf,
} from '../request/preconditions.js'
import type { Body } from '../schemas/bodies.js'
import { BODY_ERRORS, NameParams, NoQuery, responses, Updated } from '../schemas/common.js'
import {
  Pool,
  PoolBody,
  PoolDeleted,
  PoolMapResponse,
  PoolSetResponse,
  PoolSummary,
  PoolUpdateBody,
} from '../schemas/pool.js'
import { listRoute } from './list.js'

/** Errors of pool writes that accept an Idempotency-Key. */
export const POOL_WRITE_ERRORS = [
  ...BODY_ERRORS,
  'NO_QUORUM',
  'OUTCOME_UNKNOWN',
  'LIMIT_REACHED',
  'UPGRADE_PENDING',
  'STALE',
  'IDEMPOTENCY_MISMATCH',
] as const

export function poolRoutes(app: App, context: Context): void {
  writeRoutes(app, context)
  readRoutes(app, context)
}

function writeRoutes(app: App, context: Context): void {
  app.put(
    '/v1/pools/:name',
    {
      config: { op: OP.poolSet },
      schema: {
        operationId: 'setPool',
        responseHeaders: ['ETag'],
        summary: 'Create a pool or replace its settings',
        description:
          'Omitted fields take their defaults. A change fails with 409 POOL_CONFLICT if existing workers or ' +
          'assigned shards do not fit it.',
        params: NameParams,
        querystring: NoQuery,
        headers: ConditionalHeaders,
        body: PoolBody,
        response: responses({ 200: PoolSetResponse }, ['POOL_CONFLICT', 'VERSION_CHANGED', ...POOL_WRITE_ERRORS]),
      },
    },
    (request, reply) => {
      const values = { ...request.params, spec: request.body, ...parsePrecondition(request) }
      return execute(context, request, reply, OPERATIONS.poolSet, values)
    },
  )
  app.patch(
    '/v1/pools/:name',
    {
      config: { op: OP.poolUpdate },
      schema: {
        operationId: 'updatePool',
        responseHeaders: ['ETag'],
        summary: 'Change some settings of a pool, and keep the rest',
        description:
          'The body is plain JSON, not a merge patch. Only the settings in it change, so concurrent updates of ' +
          'different settings all take effect. An update never creates the pool. It needs the permissions ' +
          '`pool:read` and `pool:set`. A pool that becomes `stateless` loses its overlapMax.\n\n' +
          'Send an Idempotency-Key, or a retry can undo a later change. If you reuse that key for a different ' +
          'update, or after an error, the update is executed as a new request.',
        params: NameParams,
        querystring: NoQuery,
        headers: ConditionalHeaders,
        body: PoolUpdateBody,
        response: responses({ 200: Updated }, [
          'POOL_NOT_FOUND',
          'POOL_CONFLICT',
          'VERSION_CHANGED',
          ...POOL_WRITE_ERRORS,
        ]),
      },
    },
    (request, reply) => executeUpdate(context, request, reply, OP.poolUpdate),
  )
  app.delete(
    '/v1/pools/:name',
    {
      config: { op: OP.poolDelete },
      schema: {
        operationId: 'deletePool',
        summary: 'Delete a pool, with its workers and shards',
        params: NameParams,
        querystring: NoQuery,
        headers: ConditionalHeaders,
        response: responses({ 200: PoolDeleted }, ['POOL_NOT_FOUND', 'VERSION_CHANGED', ...POOL_WRITE_ERRORS]),
      },
    },
    (request, reply) =>
      execute(context, request, reply, OPERATIONS.poolDelete, { ...request.params, ...parsePrecondition(request) }),
  )
}

function readRoutes(app: App, context: Context): void {
  const toBody = (view: PoolView) => viewBody(view, context.replica.state.poolCrashes(view.name, statusDateMs(context)))
  app.get(
    '/v1/pools/:name',
    {
      config: { op: OP.poolGet },
      schema: {
        operationId: 'getPool',
        responseHeaders: ['ETag'],
        summary: 'Get a pool with its worker counts, crashes and warnings',
        params: NameParams,
        querystring: NoQuery,
        response: responses({ 200: Pool }, ['POOL_NOT_FOUND', 'NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const { view, map, health } = await readPool(context, request, request.params.name)
      const summary = toBody(view)
      const crashedWorkers = context.replica.state.crashedWorkers(view.name, statusDateMs(context))
      const warnings = [...poolWarnings(view, map.workers, health), ...crashWarnings(summary)]
      reply.header('etag', etagOf(view.version))
      return sendOk(request, reply, { ...summary, crashedWorkers, warnings })
    },
  )
  listRoute(app, context, { name: 'pools', op: OP.poolList, rowSchema: PoolSummary, list: listPools, toBody })
  app.get(
    '/v1/pools/:name/map',
    {
      config: { op: OP.poolGet },
      schema: {
        operationId: 'getPoolMap',
        responseHeaders: ['ETag'],
        summary: "Get a pool's map: the workers and settings from which shards are computed",
        description:
          "The map has every input of a stateless pool's shard function. Poll with If-None-Match to get 304 " +
          'while nothing changes. The ETag is the same on every member.',
        params: NameParams,
        querystring: NoQuery,
        headers: RevalidationHeaders,
        response: {
          ...responses({ 200: PoolMapResponse }, ['POOL_NOT_FOUND', 'NO_QUORUM']),
          304: { description: 'Nothing but clusterMs has changed' },
        },
      },
    },
    async (request, reply) => {
      const { map } = await readPool(context, request, request.params.name)
      const body = mapBody(map, context.replica.status.clusterId)
      // Cluster time advances with every log entry, so the ETag leaves it out.
      const etag = weakEtagOf({ ...body, clusterMs: 0 })
      reply.header('etag', etag)
      return isNotModified(request, etag) ? sendNotModified(reply) : sendOk(request, reply, body)
    },
  )
}

/** Reads the view and the map from the same state. Throws ProtocolError POOL_NOT_FOUND, and what readState throws. */
export function readPool(
  context: Context,
  request: FastifyRequest,
  given: string,
): Promise<{ view: PoolView; map: PoolMap; health: PoolHealth | null }> {
  const name = checkName(given, 'name')
  return readState(context, request, () => {
    const { state } = context.replica
    const view = state.pool(name)
    const map = state.poolMap(name)
    if (view === null || map === null) throw new ProtocolError('POOL_NOT_FOUND', poolNotFoundDetail(name))
    return { view, map, health: state.poolHealth(name) }
  })
}

function viewBody(view: PoolView, crashes: PoolCrashes): Body<'PoolSummary'> {
  const { name, epoch, version, spec, up, down, waiting, forgotten, frozen, tenants } = view
  return {
    name,
    epoch,
    version,
    ...policyBody(spec),
    workers: { up, down, waiting, forgotten },
    frozen,
    tenants: spec.class === 'isolated' ? tenants : null,
    cordoned: view.cordoned,
    sizedTenants: view.sizedTenants,
    largestShardSize: view.largestShardSize,
    ...crashes,
  }
}
