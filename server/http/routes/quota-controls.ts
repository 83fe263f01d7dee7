/** Routes that pause a quota and block its keys. A PUT starts or extends, and a DELETE ends. */
import { checkName, checkQuotaKey, LIMITS, OP, ProtocolError } from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import type { App, Context } from '../context.js'
import { parseRequestToken, submitCommand } from '../dispatch/mutation.js'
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
  const pause = (request: FastifyRequest<{ Params: { name: string } }>, durationMs: number) => ({
    op: OP.quotaPause,
    principal: request.span.principal,
    name: checkName(request.params.name, 'name'),
    durationMs,
    request: parseRequestToken(context, request),
  })
  const block = (request: FastifyRequest<{ Params: { name: string; key: string } }>, durationMs: number) => ({
    ...pause(request, durationMs),
    op: OP.keyBlock,
    key: checkQuotaKey(request.params.key),
  })
  app.put(
    '/v1/quotas/:name/pause',
    {
      config: { op: OP.quotaPause },
      schema: { operationId: 'pauseQuota', summary: 'Pause a quota and its descendants', ...PAUSE, body: DurationBody },
    },
    (request, reply) => submitCommand(context, request, reply, pause(request, request.body.durationMs)),
  )
  app.delete(
    '/v1/quotas/:name/pause',
    {
      config: { op: OP.quotaPause },
      schema: { operationId: 'resumeQuota', summary: 'Resume a paused quota', ...PAUSE },
    },
    (request, reply) => submitCommand(context, request, reply, pause(request, 0)),
  )
  app.put(
    '/v1/quotas/:name/blocks/:key',
    {
      config: { op: OP.keyBlock },
      schema: { operationId: 'blockKey', summary: 'Block a rate-limit key', ...BLOCK, body: DurationBody },
    },
    (request, reply) => submitCommand(context, request, reply, block(request, request.body.durationMs)),
  )
  app.delete(
    '/v1/quotas/:name/blocks/:key',
    {
      config: { op: OP.keyBlock },
      schema: { operationId: 'unblockKey', summary: 'Unblock a rate-limit key', ...BLOCK },
    },
    (request, reply) => submitCommand(context, request, reply, block(request, 0)),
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
