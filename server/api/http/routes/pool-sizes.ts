/** Routes for the shard sizes that a stateless pool stores for single tenants: set, remove and list. */
import { OP, OPERATIONS } from '@leasehold/protocol'
import type { App, Context } from '../context.js'
import { execute } from '../dispatch/mutation.js'
import { sizesBody } from '../dispatch/pool-responses.js'
import { sendOk } from '../request/content-negotiation.js'
import { IdempotentHeaders, NameParams, NoQuery, responses } from '../schemas/common.js'
import { ShardParams, SizeBody, SizeResponse, Sizes } from '../schemas/pool.js'
import { POOL_WRITE_ERRORS, readPool } from './pools.js'

export function shardSizeRoutes(app: App, context: Context): void {
  const config = { op: OP.shardSizeSet }
  const schema = {
    params: ShardParams,
    querystring: NoQuery,
    headers: IdempotentHeaders,
    response: responses({ 200: SizeResponse }, ['POOL_NOT_FOUND', 'POOL_CONFLICT', ...POOL_WRITE_ERRORS]),
  }
  app.put(
    '/v1/pools/:name/sizes/:tenant',
    {
      config,
      schema: {
        operationId: 'setShardSize',
        summary: "Store a tenant's own shard size",
        description: 'Only a stateless pool can store sizes, for up to sizedTenantsMax tenants.',
        ...schema,
        body: SizeBody,
      },
    },
    (request, reply) =>
      execute(context, request, reply, OPERATIONS.shardSizeSet, { ...request.body, ...request.params }),
  )
  app.delete(
    '/v1/pools/:name/sizes/:tenant',
    {
      config,
      schema: {
        operationId: 'deleteShardSize',
        summary: "Remove a tenant's stored shard size, if it has one",
        ...schema,
      },
    },
    (request, reply) => execute(context, request, reply, OPERATIONS.shardSizeSet, { ...request.params, size: null }),
  )
  app.get(
    '/v1/pools/:name/sizes',
    {
      config: { op: OP.poolGet },
      schema: {
        operationId: 'listShardSizes',
        summary: 'List the stored shard sizes of a pool',
        params: NameParams,
        querystring: NoQuery,
        response: responses({ 200: Sizes }, ['POOL_NOT_FOUND', 'NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const { map } = await readPool(context, request, request.params.name)
      return sendOk(request, reply, { sizes: sizesBody(map) })
    },
  )
}
