/**
 * Routes for one key of a per-key quota: get, reset, settle, and assign a plan. The leader holds the buckets, so every
 * member returns the same result.
 */
import {
  checkIdempotencyKey,
  checkQuotaKey,
  ERRORS,
  EXCEEDED,
  type KeyChange,
  OK,
  OP,
  OPERATIONS,
  TAKE,
  TAKEN,
  takeItem,
} from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import type { App, Context } from '../context.js'
import { dispatch, execute, sendFailure } from '../dispatch/mutation.js'
import { readState } from '../dispatch/read.js'
import { type RouteReply, sendOk } from '../request/content-negotiation.js'
import { Headers, IdempotentHeaders, NameParams, NoQuery, responses } from '../schemas/common.js'
import { KeyChanged, KeyParams, KeyPlan, KeyPlanBody, KeyQuery, KeyState, SettleBody } from '../schemas/quota.js'
import { QUOTA_WRITE_ERRORS } from './quotas.js'

const READ_ERRORS = ['QUOTA_NOT_FOUND', 'NO_QUORUM', 'UPGRADE_PENDING', 'OUTCOME_UNKNOWN', 'TOO_LARGE'] as const
const PLAN_ERRORS = [...QUOTA_WRITE_ERRORS, 'QUOTA_NOT_FOUND', 'QUOTA_CONFLICT'] as const
const ADJUST_ERRORS = [...READ_ERRORS, 'UNSUPPORTED_MEDIA_TYPE'] as const

export function keyRoutes(app: App, context: Context): void {
  planRoutes(app, context)
  app.get(
    '/v1/quotas/:name/keys/:key',
    {
      config: { op: OP.take },
      schema: {
        operationId: 'getQuotaKey',
        summary: 'Get the remaining tokens of a rate-limit key',
        params: KeyParams,
        querystring: KeyQuery,
        headers: Headers,
        response: responses({ 200: KeyState }, READ_ERRORS),
      },
    },
    async (request, reply) => {
      const { name, key } = request.params
      const peek = { mode: TAKE.peek, items: [takeItem(name, 1, checkQuotaKey(key), request.query.plan ?? null)] }
      // The read barrier makes a plan that was assigned through another member visible here.
      await readState(context, request, () => undefined)
      const result = await dispatch(context, request, { op: OP.take, principal: request.span.principal, take: peek })
      if (result === null) return reply.hijack()
      const { code, fields } = result
      // An exhausted key is not an error for a read.
      if (code !== OK && code !== ERRORS.QUOTA_EXCEEDED.wire) return sendFailure(request, reply, result)
      const { remaining, limit, resetMs } = (code === OK ? TAKEN : EXCEEDED).decode(fields)
      const { state } = context.replica
      const [blockedMs, pausedMs] = [state.blockedMs(name, key), state.pausedMs(name)]
      const suspension = { ...(blockedMs > 0 && { blockedMs }), ...(pausedMs > 0 && { pausedMs }) }
      return sendOk(request, reply, { key, remaining, limit, resetMs, plan: state.keyPlan(name, key), ...suspension })
    },
  )
  app.post(
    '/v1/quotas/:name/keys/:key/reset',
    {
      config: { op: OP.keyChange },
      schema: {
        operationId: 'resetQuotaKey',
        summary: "Reset a rate-limit key's bucket to full",
        params: KeyParams,
        querystring: NoQuery,
        headers: IdempotentHeaders,
        response: responses({ 200: KeyChanged }, ADJUST_ERRORS),
      },
    },
    (request, reply) => {
      const { name, key } = request.params
      return adjustKey(context, request, reply, { quota: name, key, tokens: null })
    },
  )
  app.post(
    '/v1/quotas/:name/settle',
    {
      config: { op: OP.keyChange },
      schema: {
        operationId: 'settleQuotaKey',
        summary: 'Settle the tokens reserved for a rate-limit key against the actual cost',
        description: 'Refunds or charges the difference, which can leave the key in debt.',
        params: NameParams,
        querystring: NoQuery,
        headers: IdempotentHeaders,
        body: SettleBody,
        response: responses({ 200: KeyChanged }, ADJUST_ERRORS),
      },
    },
    (request, reply) => {
      const { key, reserved, actual } = request.body
      return adjustKey(context, request, reply, { quota: request.params.name, key, tokens: actual - reserved })
    },
  )
}

/** Plan assignments are replicated through the log, like quotas. A cluster holds up to 100,000. */
function planRoutes(app: App, context: Context): void {
  app.put(
    '/v1/quotas/:name/keys/:key',
    {
      config: { op: OP.keyPlanSet },
      schema: {
        operationId: 'setKeyPlan',
        summary: 'Assign a plan to a rate-limit key',
        params: KeyParams,
        querystring: NoQuery,
        headers: IdempotentHeaders,
        body: KeyPlanBody,
        response: responses({ 200: KeyPlan }, PLAN_ERRORS),
      },
    },
    (request, reply) => execute(context, request, reply, OPERATIONS.keyPlanSet, { ...request.body, ...request.params }),
  )
  app.delete(
    '/v1/quotas/:name/keys/:key',
    {
      config: { op: OP.keyPlanSet },
      schema: {
        operationId: 'deleteKeyPlan',
        summary: 'Remove the plan assigned to a rate-limit key',
        params: KeyParams,
        querystring: NoQuery,
        headers: IdempotentHeaders,
        response: responses({ 200: KeyPlan }, PLAN_ERRORS),
      },
    },
    (request, reply) => execute(context, request, reply, OPERATIONS.keyPlanSet, { ...request.params, plan: null }),
  )
}

async function adjustKey(
  context: Context,
  request: FastifyRequest,
  reply: RouteReply<typeof KeyChanged>,
  adjustment: Omit<KeyChange, 'request'>,
): Promise<FastifyReply> {
  const { quota, key } = takeItem(adjustment.quota, 1, checkQuotaKey(adjustment.key))
  const change = { ...adjustment, quota, key: key!, request: adjustmentId(context, request) }
  const result = await dispatch(context, request, { op: OP.keyChange, principal: request.span.principal, ...change })
  if (result === null) return reply.hijack()
  if (result.code !== OK) return sendFailure(request, reply, result)
  const { limits: _, ...bucket } = OPERATIONS.keyChange.reply.decode(result.fields)
  return sendOk(request, reply, { key: change.key, ...bucket })
}

/** The Idempotency-Key, or else a random ID so that members can retry internally. Throws INVALID_ARGUMENT. */
function adjustmentId({ random }: Context, request: FastifyRequest): string {
  const header = request.headers['idempotency-key']
  if (header === undefined) return Buffer.from(random.bytes(16)).toString('hex')
  return `${request.span.principal}!${checkIdempotencyKey(header)}`
}
