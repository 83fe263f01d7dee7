/** Routes that pause a quota and block its keys. A PUT starts or extends, and a DELETE ends. */
import { checkName, checkQuotaKey, LIMITS, OP, OPERATIONS, ProtocolError } from '@leasehold/protocol'
import type { App, Context } from '../context.js'
import { execute } from '../dispatch/mutation.js'
import { readState } from '../dispatch/read.js'
import { sendOk } from '../request/content-negotiation.js'
import { IdempotentHeaders, NameParams, NoQuery, responses } from '../schemas/common.js'
import { Blocked, Blocks, BlocksQuery, DurationBody, KeyParams, Paused } from '../schemas/quota.js'
import { QUOTA_WRITE_ERRORS } from './quotas.js'

const PAUSE_ERRORS = [...QUOTA_WRITE_ERRORS, 'QUOTA_NOT_FOUND'] as const
const WRITE = { querystring: NoQuery, headers: IdempotentHeaders }
const PAUSE = { ...WRITE, params: NameParams, response: responses({ 200: Paused }, PAUSE_ERRORS) }
const BLOCK = {
  ...WRITE,
  params: KeyParams,
  response: responses({ 200: Blocked }, [...PAUSE_ERRORS, 'QUOTA_CONFLICT']),
}

export function controlRoutes(app: App, context: Context): void {
  app.put(
    '/v1/quotas/:name/pause',
    {
      config: { op: OP.quotaPause },
      schema: { operationId: 'pauseQuota', summary: 'Pause a quota and its descendants', ...PAUSE, body: DurationBody },
    },
    (request, reply) => execute(context, request, reply, OPERATIONS.quotaPause, { ...request.body, ...request.params }),
  )
  app.delete(
    '/v1/quotas/:name/pause',
    {
      config: { op: OP.quotaPause },
      schema: { operationId: 'resumeQuota', summary: 'Resume a paused quota', ...PAUSE },
    },
    (request, reply) => execute(context, request, reply, OPERATIONS.quotaPause, { ...request.params, durationMs: 0 }),
  )
  app.put(
    '/v1/quotas/:name/blocks/:key',
    {
      config: { op: OP.keyBlock },
      schema: { operationId: 'blockKey', summary: 'Block a rate-limit key', ...BLOCK, body: DurationBody },
    },
    (request, reply) => execute(context, request, reply, OPERATIONS.keyBlock, { ...request.body, ...request.params }),
  )
  app.delete(
    '/v1/quotas/:name/blocks/:key',
    {
      config: { op: OP.keyBlock },
      schema: { operationId: 'unblockKey', summary: 'Unblock a rate-limit key', ...BLOCK },
    },
    (request, reply) => execute(context, request, reply, OPERATIONS.keyBlock, { ...request.params, durationMs: 0 }),
  )
  app.get(
    '/v1/quotas/:name/blocks',
    {
      config: { op: OP.quotaList },
      schema: {
        operationId: 'listBlockedKeys',
        summary: 'List the blocked keys of a quota in key order',
        params: NameParams,
        querystring: BlocksQuery,
        response: responses({ 200: Blocks }, ['QUOTA_NOT_FOUND', 'NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const { after, limit = LIMITS.pageDefault } = request.query
      const query = { after: after === undefined ? null : checkQuotaKey(after, 'after'), limit }
      const page = await readState(context, request, () => {
        const { state } = context.replica
        if (state.quota(name) === null) throw new ProtocolError('QUOTA_NOT_FOUND', `there is no quota ${name}`)
        return state.listBlocks(name, query)
      })
      return sendOk(request, reply, page)
    },
  )
}
