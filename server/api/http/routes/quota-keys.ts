/**
 * Routes for the keys of a per-key quota: get, reset, settle, grant, subscribe, and assign a plan or an anchor. The
 * leader holds the buckets and usage is replicated, so every member returns the same result.
 */
import {
  ADJUSTED,
  checkIdempotencyKey,
  checkName,
  checkQuotaKey,
  invalidArgument,
  KEY_TAG,
  KEY_TAG_FORMAT,
  type KeyGrant,
  OK,
  OP,
  OPERATIONS,
  PLAN_SCHEDULED,
  SUBSCRIBED,
  SUBSCRIPTION_ID_PREFIX,
  TAKE,
  takeItem,
} from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { assignedPlan, keyTag, type Settle, settleOfReceipt, settleOfReservation } from '../../intake/index.js'
import type { App, Context } from '../context.js'
import { dispatch, execute, sendFailure } from '../dispatch/mutation.js'
import { readState } from '../dispatch/read.js'
import { checkClusterId } from '../request/cluster-id.js'
import { type RouteReply, sendOk } from '../request/content-negotiation.js'
import type { Body } from '../schemas/bodies.js'
import { Headers, IdempotentHeaders, NameParams, NoQuery, responses } from '../schemas/common.js'
import {
  GrantBody,
  KeyAnchor,
  KeyAnchorBody,
  KeyChanged,
  KeyParams,
  KeyPlan,
  KeyPlanBody,
  KeyPlanQuery,
  KeyQuery,
  KeyState,
  KeyTagQuery,
  ResetQuery,
  SubscribeBody,
  Subscribed,
} from '../schemas/quota.js'
import { SettleBody, SettleReservationBody } from '../schemas/quota-takes.js'
import { usageBody, usageRoutes } from './quota-usage.js'
import { QUOTA_WRITE_ERRORS } from './quotas.js'

const READ_ERRORS = ['QUOTA_NOT_FOUND', 'NO_QUORUM', 'UPGRADE_PENDING', 'OUTCOME_UNKNOWN', 'TOO_LARGE'] as const
const PLAN_ERRORS = [...QUOTA_WRITE_ERRORS, 'QUOTA_NOT_FOUND', 'QUOTA_CONFLICT'] as const
const ADJUST_ERRORS = [...READ_ERRORS, 'UNSUPPORTED_MEDIA_TYPE', 'LIMIT_REACHED'] as const

type Adjustment =
  | ({ readonly op: typeof OP.keyChange } & Omit<Settle, 'request'>)
  | ({ readonly op: typeof OP.keyGrant } & Omit<KeyGrant, 'request'>)

export function keyRoutes(app: App, context: Context): void {
  planRoutes(app, context)
  anchorRoutes(app, context)
  grantRoute(app, context)
  subscribeRoute(app, context)
  usageRoutes(app, context)
  app.get(
    '/v1/quotas/:name/keys/:key',
    {
      config: { op: OP.take },
      schema: {
        operationId: 'getQuotaKey',
        summary: 'Get the remaining tokens of a rate-limit key',
        description:
          "`limits` are those of the plan that applies to the key's takes. `usage` counts its takes under any " +
          'plan.',
        params: KeyParams,
        querystring: KeyQuery,
        headers: Headers,
        response: responses({ 200: KeyState }, READ_ERRORS),
      },
    },
    async (request, reply) => {
      const { name, key } = request.params
      const peek = {
        mode: TAKE.peek,
        items: [takeItem(name, 1, checkQuotaKey(key), request.query.plan ?? null)],
        withUsage: true,
      }
      // The read barrier makes a plan that was assigned through another member visible here. The digest is read
      // first, so that a change that the response does not show fails the tag.
      const digest = await readState(context, request, () => digestOf(context, name, key))
      const result = await dispatch(context, request, { op: OP.take, principal: request.span.principal, take: peek })
      if (result === null) return reply.hijack()
      // An exhausted key is not an error for a read.
      if (result.decision === undefined) return sendFailure(request, reply, result)
      const { remaining, limit, resetMs, limits, usage, pendingPlan } = result.decision.reply
      const { state } = context.replica
      const [blockedMs, pausedMs] = [state.blockedMs(name, key), state.pausedMs(name)]
      const suspension = { ...(blockedMs > 0 && { blockedMs }), ...(pausedMs > 0 && { pausedMs }) }
      const anchor = state.keyAnchor(name, key)
      const tokens = {
        remaining,
        limit,
        resetMs,
        ...(limits && { limits }),
        ...(usage && { usage: usage.map(usageBody) }),
      }
      const assigned = {
        plan: assignedPlan(context.replica, name, key),
        ...(pendingPlan && { pendingPlan }),
        ...(anchor !== null && { anchor }),
      }
      const tag = digest && keyTag(digest, Math.max(0, ...(usage ?? []).map(({ endMs }) => endMs)))
      return sendOk(request, reply, { key, ...tokens, ...assigned, ...suspension, ...(tag && { tag }) })
    },
  )
  app.post(
    '/v1/quotas/:name/keys/:key/reset',
    {
      config: { op: OP.keyChange },
      schema: {
        operationId: 'resetQuotaKey',
        summary: "Refill a rate-limit key's rates and allowances",
        description:
          "The key's usage in the current windows moves from `used` to `cleared`, and stays billable. Send a new " +
          'Idempotency-Key with each reset. A retry with the same key returns `replayed: true`.',
        params: KeyParams,
        querystring: ResetQuery,
        headers: IdempotentHeaders,
        response: responses({ 200: KeyChanged }, [...ADJUST_ERRORS, 'VERSION_CHANGED']),
      },
    },
    (request, reply) => {
      const { name, key } = request.params
      const reset = { quota: name, key, tokens: null, ...request.query, ...conditionOf(request) }
      return adjustKey(context, request, reply, { op: OP.keyChange, ...reset })
    },
  )
  app.post(
    '/v1/quotas/:name/settle',
    {
      config: { op: OP.keyChange },
      schema: {
        operationId: 'settleQuotaKey',
        summary: 'Correct a take to its actual cost',
        description:
          "Send the take's `receipt` unchanged, and the `actual` cost. The cluster refunds or charges the " +
          'difference, which can leave the key in debt. If a take charged several quotas, settle it at each one. ' +
          'Only the first settle of a receipt counts, so it is safe to repeat, even without an Idempotency-Key.\n\n' +
          "Instead of the receipt, you can send the take's `key`, `plan`, tokens (as `reserved`), takenAtMs and " +
          '`estimate`. On a quota with allowances, the settle can get 400 if it omits one that the take had. To ' +
          'charge without a take, send `key`, `reserved: 0`, `actual` and any `plan`. Without a receipt, send a ' +
          'new Idempotency-Key with each settle. A retry with the same key returns `replayed: true`, even if its ' +
          'amounts differ.\n\n' +
          'A settle that gets 200 is billed. If its window is no longer kept, it gets 410 USAGE_DROPPED.',
        params: NameParams,
        querystring: NoQuery,
        headers: IdempotentHeaders,
        body: SettleBody,
        response: responses({ 200: KeyChanged }, [...ADJUST_ERRORS, 'USAGE_DROPPED']),
      },
    },
    (request, reply) => {
      const { keepRates = false, ...body } = request.body
      return adjustKey(context, request, reply, { op: OP.keyChange, ...settleOf(request.params.name, body), keepRates })
    },
  )
  app.post(
    '/v1/quotas/:name/reservations/settle',
    {
      config: { op: OP.keyChange },
      schema: {
        operationId: 'settleReservation',
        summary: 'Settle a reservation that has a TTL against the actual cost',
        description:
          'This is a settle that names the take by the `id` of its `reservation`, instead of by its receipt. ' +
          'Only the first settle of a reservation counts. If the reservation has expired, the settle charges the ' +
          'actual cost.',
        params: NameParams,
        querystring: NoQuery,
        headers: IdempotentHeaders,
        body: SettleReservationBody,
        response: responses({ 200: KeyChanged }, [...ADJUST_ERRORS, 'USAGE_DROPPED']),
      },
    },
    (request, reply) => {
      const [quota, { key, reservation, actual, keepRates = false }] = [
        checkName(request.params.name, 'name'),
        request.body,
      ]
      return adjustKey(context, request, reply, {
        op: OP.keyChange,
        ...settleOfReservation(quota, key, reservation, actual),
        keepRates,
      })
    },
  )
}

/** Null until the format lets a change have a condition. */
const digestOf = ({ replica }: Context, name: string, key: string): string | null =>
  replica.state.format < KEY_TAG_FORMAT ? null : replica.state.keyDigest(name, key, replica.dateMs(null))

/** Throws ProtocolError INVALID_ARGUMENT. */
function conditionOf({ query, body }: FastifyRequest): { readonly ifTag?: string } {
  // A route without a body ignores one, which would make the change unconditional.
  if (Object(body).ifTag !== undefined)
    throw invalidArgument('ifTag is a query parameter; move it from the body to the URL, as ?ifTag=')
  const { ifTag } = Object(query)
  return ifTag === undefined ? {} : { ifTag: KEY_TAG.check(ifTag, 'ifTag') }
}

/** Throws ProtocolError INVALID_ARGUMENT. */
function settleOf(quota: string, body: Body<'SettleBody'>): Omit<Settle, 'request'> {
  const { receipt, actual, key, reserved, estimate, ...fields } = body
  if (receipt !== undefined) {
    if (reserved !== undefined || estimate || Object.keys(fields).length > 0)
      throw invalidArgument('receipt replaces reserved, takenAtMs, estimate and plan; send { receipt, actual }')
    return settleOfReceipt(receipt, checkName(quota, 'name'), key, actual)
  }
  if (key === undefined || reserved === undefined)
    throw invalidArgument(
      'field is missing: "receipt", from the take\'s response; to charge without a take, send key and reserved: 0',
    )
  if (estimate && (fields.takenAtMs === undefined || reserved === 0))
    throw invalidArgument("estimate needs the takenAtMs of the take's response, and its tokens as reserved")
  return { quota, key, reserved, tokens: actual - reserved, ...(estimate && { estimate: reserved }), ...fields }
}

function grantRoute(app: App, context: Context): void {
  app.post(
    '/v1/quotas/:name/keys/:key/grant',
    {
      config: { op: OP.keyGrant },
      schema: {
        operationId: 'grantKeyTokens',
        summary: "Add tokens to a rate-limit key's allowances until their current windows end",
        description:
          'Send a new Idempotency-Key with each grant. A retry with the same key returns `replayed: true`, even ' +
          'if its amount differs. That key is kept for 7 days, and is shared by all principals.',
        params: KeyParams,
        querystring: KeyTagQuery,
        headers: IdempotentHeaders,
        body: GrantBody,
        response: responses({ 200: KeyChanged }, [...ADJUST_ERRORS, 'VERSION_CHANGED']),
      },
    },
    (request, reply) => {
      const { name, key } = request.params
      const grant = { quota: name, key, per: null, ...request.body, ...conditionOf(request) }
      return adjustKey(context, request, reply, { op: OP.keyGrant, ...grant })
    },
  )
}

function subscribeRoute(app: App, context: Context): void {
  app.post(
    '/v1/quotas/:name/keys/:key/subscribe',
    {
      config: { op: OP.keySubscribe },
      schema: {
        operationId: 'subscribeKey',
        summary: "End a rate-limit key's month now, and start one under a plan, anchored on today",
        description:
          "Pass the payment's ID as Idempotency-Key. A repeat changes nothing, and returns the first result.",
        params: KeyParams,
        querystring: NoQuery,
        headers: IdempotentHeaders,
        body: SubscribeBody,
        response: responses({ 200: Subscribed }, [...ADJUST_ERRORS, 'IDEMPOTENCY_MISMATCH']),
      },
    },
    async (request, reply) => {
      const { name, key } = request.params
      const { plan } = request.body
      // Throws if a name or the key is invalid.
      takeItem(name, 1, key, plan)
      const fields = { quota: name, key, plan, request: adjustmentId(context, request, SUBSCRIPTION_ID_PREFIX) }
      const operation = { op: OP.keySubscribe, principal: request.span.principal, ...fields }
      const result = await dispatch(context, request, operation)
      if (result === null) return reply.hijack()
      if (result.code !== OK) return sendFailure(request, reply, result)
      return sendOk(request, reply, { key, ...SUBSCRIBED.decode(result.fields) })
    },
  )
}

function anchorRoutes(app: App, context: Context): void {
  const schema = {
    params: KeyParams,
    querystring: NoQuery,
    headers: IdempotentHeaders,
    response: responses({ 200: KeyAnchor }, PLAN_ERRORS),
  }
  app.put(
    '/v1/quotas/:name/keys/:key/anchor',
    {
      config: { op: OP.keyAnchorSet },
      schema: {
        operationId: 'setKeyAnchor',
        summary: "Set the day on which a rate-limit key's months start",
        description: 'If the key has usage in its current month, the change takes effect when that month ends.',
        ...schema,
        body: KeyAnchorBody,
      },
    },
    (request, reply) =>
      execute(context, request, reply, OPERATIONS.keyAnchorSet, { ...request.body, ...request.params }),
  )
  app.delete(
    '/v1/quotas/:name/keys/:key/anchor',
    {
      config: { op: OP.keyAnchorSet },
      schema: {
        operationId: 'deleteKeyAnchor',
        summary: "Start a rate-limit key's months on the 1st again",
        ...schema,
      },
    },
    (request, reply) => execute(context, request, reply, OPERATIONS.keyAnchorSet, { ...request.params, anchor: null }),
  )
}

/** Plan assignments are replicated through the log, like quotas. */
function planRoutes(app: App, context: Context): void {
  app.put(
    '/v1/quotas/:name/keys/:key',
    {
      config: { op: OP.keyPlanSet },
      schema: {
        operationId: 'setKeyPlan',
        summary: 'Assign a plan to a rate-limit key',
        description: "The assigned plan overrides the plan that the key's takes name.",
        params: KeyParams,
        querystring: KeyTagQuery,
        headers: IdempotentHeaders,
        body: KeyPlanBody,
        response: responses({ 200: KeyPlan }, [...PLAN_ERRORS, 'VERSION_CHANGED']),
      },
    },
    (request, reply) => {
      const { plan, atRenewal } = request.body
      if (atRenewal) return schedulePlan(context, request, reply, request.params, plan)
      return execute(context, request, reply, OPERATIONS.keyPlanSet, {
        ...request.params,
        plan,
        ...conditionOf(request),
      })
    },
  )
  app.delete(
    '/v1/quotas/:name/keys/:key',
    {
      config: { op: OP.keyPlanSet },
      schema: {
        operationId: 'deleteKeyPlan',
        summary: 'Remove the plan assigned to a rate-limit key',
        params: KeyParams,
        querystring: KeyPlanQuery,
        headers: IdempotentHeaders,
        response: responses({ 200: KeyPlan }, [...PLAN_ERRORS, 'VERSION_CHANGED']),
      },
    },
    (request, reply) => {
      if (request.query.atRenewal) return schedulePlan(context, request, reply, request.params, null)
      // Other fields of a body are ignored, but this one would end a paid month early.
      const { atRenewal, at_renewal } = Object(request.body)
      if (atRenewal || at_renewal)
        throw invalidArgument('atRenewal is a query parameter; move it from the body to the URL, as ?atRenewal=true')
      return execute(context, request, reply, OPERATIONS.keyPlanSet, {
        ...request.params,
        plan: null,
        ...conditionOf(request),
      })
    },
  )
}

async function schedulePlan(
  context: Context,
  request: FastifyRequest,
  reply: RouteReply<typeof KeyPlan>,
  { name, key }: { readonly name: string; readonly key: string },
  plan: string | null,
): Promise<FastifyReply> {
  // Throws if a name or the key is invalid.
  takeItem(name, 1, key, plan)
  checkClusterId(context, request)
  const { principal } = request.span
  const fields = { quota: name, key, plan, request: adjustmentId(context, request, `${principal}!`) }
  const result = await dispatch(context, request, {
    op: OP.keyPlanSchedule,
    principal,
    ...fields,
    ...conditionOf(request),
  })
  if (result === null) return reply.hijack()
  if (result.code !== OK) return sendFailure(request, reply, result)
  const { pendingPlan, ...now } = PLAN_SCHEDULED.decode(result.fields)
  return sendOk(request, reply, { key, ...now, ...(pendingPlan && { pendingPlan }) })
}

async function adjustKey(
  context: Context,
  request: FastifyRequest,
  reply: RouteReply<typeof KeyChanged>,
  adjustment: Adjustment,
): Promise<FastifyReply> {
  const { quota, key, plan = null } = adjustment
  // Throws if a name or the key is invalid.
  takeItem(quota, 1, key, plan)
  const operation = {
    principal: request.span.principal,
    request: adjustmentId(context, request, adjustment.op === OP.keyGrant ? 'grant:' : `${request.span.principal}!`),
    // A receipt has its own `request`.
    ...adjustment,
  }
  const result = await dispatch(context, request, operation)
  if (result === null) return reply.hijack()
  if (result.code !== OK) return sendFailure(request, reply, result)
  const { limits, replayed, ...bucket } = ADJUSTED.decode(result.fields)
  return sendOk(request, reply, { key, ...bucket, ...(limits && { limits }), replayed })
}

/**
 * The Idempotency-Key, or else a random ID so that members can retry internally. That of a grant or a subscription
 * names a payment, so its prefix is the same for every caller and client. Throws INVALID_ARGUMENT.
 */
function adjustmentId({ random }: Context, request: FastifyRequest, prefix: string): string {
  const header = request.headers['idempotency-key']
  if (header === undefined) return Buffer.from(random.bytes(16)).toString('hex')
  return prefix + checkIdempotencyKey(header)
}
