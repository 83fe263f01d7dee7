/** Routes that take tokens from one quota or from several, and that cancel takes. The quota service decides. */
import {
  CANCELED,
  checkCanceledTakes,
  checkName,
  checkReservable,
  OK,
  OP,
  ProtocolError,
  TAKE,
  TAKE_AGE_MS_MAX,
  type TakeItem,
  type TakeMode,
  type TakeRequest,
  takeItem,
} from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import type { Static } from 'typebox'
import type { App, Context } from '../context.js'
import { dispatch, sendFailure, sendRejection } from '../dispatch/mutation.js'
import { scopedTakeKey } from '../dispatch/request-identity.js'
import { willRetry } from '../dispatch/retrying-takes.js'
import { deniedRejection, rateLimitHeaders, takenBody } from '../dispatch/take-responses.js'
import { defaultToEmptyBody, type RouteReply, sendOk } from '../request/content-negotiation.js'
import { parseInteger } from '../request/load-shedding-headers.js'
import {
  BODY_ERRORS,
  Headers,
  IdempotentHeaders,
  NameParams,
  NoQuery,
  responses,
  TakeHeaders,
} from '../schemas/common.js'
import { CancelTakesBody, TakeBody, TakeManyBody, Taken, TakesCanceled } from '../schemas/quota-takes.js'

const BEHIND_MAX = 999_999_999

const TAKE_ERRORS = [
  ...BODY_ERRORS,
  'QUOTA_NOT_FOUND',
  'QUOTA_EXCEEDED',
  'NO_QUORUM',
  'LIMIT_REACHED',
  'UPGRADE_PENDING',
  'OUTCOME_UNKNOWN',
  'STALE',
] as const

export function takeRoutes(app: App, context: Context): void {
  app.post(
    '/v1/quotas/:name/take',
    {
      config: { op: OP.take },
      preValidation: defaultToEmptyBody,
      schema: {
        operationId: 'takeTokens',
        responseHeaders: ['RateLimit', 'RateLimit-Policy'],
        summary: 'Take tokens from a quota',
        description:
          'If the quota has too few tokens, the response is 429 QUOTA_EXCEEDED with retryAfterMs. During a pause ' +
          "or a block, its `reason` is `paused` or `blocked`. If the quota's total denies the take, `exhausted` " +
          'has `total`. That item of `limits` and of the headers then has no tokens until the retry time.\n\n' +
          'A take from a quota with allowances is charged once for each Idempotency-Key, rate-limit key and ' +
          'cost. Other takes may be charged for each attempt. A denied take is evaluated again if you repeat it. ' +
          'Number your retries with Leasehold-Attempt: once one is denied, earlier attempts get STALE instead of ' +
          'being charged late. So do later attempts, once the reservation of an earlier one is settled at 0.\n\n' +
          'With `estimate`, ttlMs or defaultTtl, the take is a reservation. Its tokens are not billable until ' +
          'you settle it.',
        params: NameParams,
        querystring: NoQuery,
        headers: TakeHeaders,
        body: TakeBody,
        response: responses({ 200: Taken }, [...TAKE_ERRORS, 'STILL_WAITING', 'UNBILLABLE']),
      },
    },
    (request, reply) => {
      const {
        cost,
        key,
        plan,
        upTo = false,
        peek = false,
        waitMs,
        estimate,
        ttlMs,
        defaultTtl,
        unresolved,
      } = request.body
      const item = takeItem(request.params.name, cost ?? 1, key ?? null, plan ?? null)
      if (peek && waitMs) throw new ProtocolError('INVALID_ARGUMENT', 'waitMs and peek cannot be combined')
      const wait = waitMs !== undefined && !peek && { waitMs, ...placeOf(request) }
      const fields = {
        mode: takeMode(upTo, peek),
        items: [item],
        ...retriesWithin(request),
        ...wait,
        ...(estimate && { estimate }),
        ...(ttlMs !== undefined && { ttlMs }),
        ...(defaultTtl && { defaultTtl }),
        ...(unresolved && { unresolved }),
      }
      if (ttlMs !== undefined) checkReservable(fields)
      return take(context, request, reply, fields)
    },
  )
  app.post(
    '/v1/quotas/take',
    {
      config: { op: OP.take, needs: 'by name' },
      schema: {
        operationId: 'takeTokensFromMany',
        responseHeaders: ['RateLimit', 'RateLimit-Policy'],
        summary: 'Take tokens from several quotas, all or nothing',
        description: 'This take cannot wait. The response has the RateLimit headers only if there is one item.',
        querystring: NoQuery,
        headers: IdempotentHeaders,
        body: TakeManyBody,
        response: responses({ 200: Taken }, TAKE_ERRORS),
      },
    },
    (request, reply) => take(context, request, reply, { mode: TAKE.all, items: request.body.items.map(itemOf) }),
  )
  app.post(
    '/v1/quotas/cancel',
    {
      config: { op: OP.cancel, needs: 'by name' },
      schema: {
        operationId: 'cancelTakes',
        summary: 'Cancel takes whose admissions will not be used',
        description:
          'A take that timed out may have been charged to an allowance. If you give up on it, cancel it. The ' +
          "cluster refunds it and closes its reservation. For 10 minutes, it rejects the take's idempotency key " +
          'with STALE, so use a new key to take again.\n\n' +
          'Send the cancel as the same principal as the take, and with the same values. If any of them differs, ' +
          'the outcome is `notCharged`, even for a quota that does not exist.\n\n' +
          'If the request fails, it is safe to repeat on any member. Do not cancel a take that you have settled: ' +
          'the settle stays in effect, whatever the cancel reports.',
        querystring: NoQuery,
        headers: Headers,
        body: CancelTakesBody,
        response: responses({ 200: TakesCanceled }, [...BODY_ERRORS, 'NO_QUORUM', 'OUTCOME_UNKNOWN']),
      },
    },
    async (request, reply) => {
      const { principal } = request.span
      const takes = request.body.takes.map(({ idempotencyKey: key, items, upTo = false, ...rest }) => ({
        take: { mode: takeMode(upTo, false), items: items.map(itemOf), idempotencyKey: scopedTakeKey(principal, key) },
        ...rest,
      }))
      checkCanceledTakes(takes)
      const result = await dispatch(context, request, { op: OP.cancel, principal, takes })
      if (result === null) return reply.hijack()
      if (result.code !== OK) return sendFailure(request, reply, result)
      const results = CANCELED.decode(result.fields).results.map(({ outcome, code, detail }) =>
        code === undefined ? { outcome } : { outcome, code, detail: detail! },
      )
      return sendOk(request, reply, { results })
    },
  )
}

/** Throws ProtocolError INVALID_ARGUMENT. */
const itemOf = ({ quota, cost, key, plan }: Static<typeof TakeManyBody>['items'][number]): TakeItem =>
  takeItem(quota, cost ?? 1, key ?? null, plan ?? null)

/** Throws ProtocolError INVALID_ARGUMENT. */
function retriesWithin({ headers }: FastifyRequest): { retriesWithinMs: number } | null {
  const header = headers['leasehold-retries-within-ms']
  if (header === undefined) return null
  return { retriesWithinMs: parseInteger(header, 'Leasehold-Retries-Within-Ms', 0, Number.MAX_SAFE_INTEGER) }
}

/** A waiting take's place in its queue, and in its client's. Throws ProtocolError INVALID_ARGUMENT. */
function placeOf({ headers, span }: FastifyRequest): { caller: string; ageMs: number; behind: number } {
  const ageMs = parseInteger(headers['leasehold-waited-ms'] ?? '0', 'Leasehold-Waited-Ms', 0, TAKE_AGE_MS_MAX)
  const behind = parseInteger(headers['leasehold-behind'] ?? '0', 'Leasehold-Behind', 0, BEHIND_MAX)
  // Leasehold-Client can be the principal, so replicas of a service share it.
  const own = headers['leasehold-caller']
  const name = own === undefined ? headers['leasehold-client'] : checkName(own, 'Leasehold-Caller')
  return { caller: `${span.principal} ${name}`, ageMs, behind }
}

/** Adds what identifies the take's retries. */
function identified(take: TakeRequest, { headers, span }: FastifyRequest): TakeRequest {
  const key = headers['idempotency-key']
  if (!key) return take
  // Every poll of a waiting take can be attempt 1.
  const countsAttempts = headers['leasehold-attempt'] !== undefined && take.waitMs === undefined
  // A spread would take 4% of the request's time.
  return Object.assign(take, { idempotencyKey: scopedTakeKey(span.principal, key), countsAttempts })
}

/** Throws ProtocolError INVALID_ARGUMENT. */
function takeMode(upTo: boolean, peek: boolean): TakeMode {
  if (upTo && peek) throw new ProtocolError('INVALID_ARGUMENT', 'upTo and peek cannot be combined')
  return upTo ? TAKE.upTo : peek ? TAKE.peek : TAKE.all
}

async function take(
  context: Context,
  request: FastifyRequest,
  reply: RouteReply<typeof Taken>,
  takeRequest: TakeRequest,
): Promise<FastifyReply> {
  const { principal } = request.span
  const result = await dispatch(context, request, { op: OP.take, principal, take: identified(takeRequest, request) })
  if (result === null) return reply.hijack()
  const { decision } = result
  if (decision === undefined) return sendFailure(request, reply, result)
  reply.headers(rateLimitHeaders(context, takeRequest, decision))
  if (decision.outcome === 'admitted') return sendOk(request, reply, takenBody(context, takeRequest, decision))
  // The dispatcher has judged by the retry time alone, and so misses some denials that are final.
  if (decision.reply.retryAfterMs < (takeRequest.retriesWithinMs ?? 0) && !willRetry(takeRequest, decision))
    context.intake.quotas.activity.countFinalDenial(takeRequest, decision, context.clock.monotonicMs())
  return sendRejection(request, reply, deniedRejection(context, takeRequest, decision))
}
