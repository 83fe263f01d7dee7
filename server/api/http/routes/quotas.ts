/** Quota routes: set, update, delete, get, list and usage. The files named quota-*.ts have the others. */

import {
  checkName,
  checkPrefix,
  LIMITS,
  OP,
  OPERATIONS,
  omissionsOf,
  omitsRates,
  ProtocolError,
  type QuotaView,
} from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import { listQuotas } from '../../intake/index.js'
import type { App, Context } from '../context.js'
import { execute } from '../dispatch/mutation.js'
import { ClusterQuotaActivity, NAMES_MAX, type Order } from '../dispatch/quota-activity.js'
import { readState } from '../dispatch/read.js'
import { specBody } from '../dispatch/result-bodies.js'
import { executeUpdate } from '../dispatch/update.js'
import { sendProblem } from '../observability/request-span.js'
import { sendOk } from '../request/content-negotiation.js'
import { ConditionalHeaders, etagOf, parsePrecondition } from '../request/preconditions.js'
import { BODY_ERRORS, NameParams, NoQuery, responses, Updated } from '../schemas/common.js'
import {
  DeleteQuery,
  Quota,
  QuotaBody,
  QuotaDeleted,
  QuotaListQuery,
  QuotaPage,
  QuotaSetResponse,
  QuotaUpdateBody,
  Usage,
} from '../schemas/quota.js'
import type { AskPeers } from './activity.js'
import { quotaActivityRoutes } from './quota-activity.js'

export const QUOTA_WRITE_ERRORS = [
  ...BODY_ERRORS,
  'NO_QUORUM',
  'OUTCOME_UNKNOWN',
  'LIMIT_REACHED',
  'UPGRADE_PENDING',
  'STALE',
  'IDEMPOTENCY_MISMATCH',
  'VERSION_CHANGED',
] as const

export function quotaRoutes(app: App, context: Context, askPeers?: AskPeers): void {
  const activity = new ClusterQuotaActivity(context, askPeers)
  writeRoutes(app, context)
  readRoutes(app, context)
  listRoute(app, context, activity)
  quotaActivityRoutes(app, context, activity)
}

function writeRoutes(app: App, context: Context): void {
  app.put(
    '/v1/quotas/:name',
    {
      config: { op: OP.quotaSet },
      schema: {
        operationId: 'setQuota',
        responseHeaders: ['ETag'],
        summary: 'Create a quota or replace its settings',
        description:
          'Omitted fields take their defaults, but `allowances`, timeZone, `total` and `plans` keep their stored ' +
          'values. With If-Match, omitted plans are removed. If an omission would stop billing, the request ' +
          'fails with 409 QUOTA_CONFLICT.',
        params: NameParams,
        querystring: NoQuery,
        headers: ConditionalHeaders,
        body: QuotaBody,
        response: responses({ 200: QuotaSetResponse }, ['QUOTA_CONFLICT', ...QUOTA_WRITE_ERRORS]),
      },
    },
    (request, reply) => {
      const { ifVersion } = parsePrecondition(request)
      // A GET omits empty plans, so that is how a read-modify-write removes the last one.
      const keepPlans = request.body.plans === undefined && !ifVersion
      const { strict, ...spec } = request.body
      const values = {
        ...request.params,
        spec,
        ifVersion,
        keepPlans,
        ...(strict ? { omitted: omissionsOf(spec) } : { ratesOmitted: omitsRates(spec) }),
        perKeyOmitted: request.body.perKey === undefined,
      }
      return execute(context, request, reply, OPERATIONS.quotaSet, values)
    },
  )
  app.patch(
    '/v1/quotas/:name',
    {
      config: { op: OP.quotaUpdate },
      schema: {
        operationId: 'updateQuota',
        responseHeaders: ['ETag'],
        summary: 'Change some settings of a quota, and keep the rest',
        description:
          'The body is plain JSON, not a merge patch. Only the settings in it change, so concurrent updates of ' +
          'different settings all take effect. An update never creates the quota. It needs the permissions ' +
          '`quota:read` and `quota:set`.\n\n' +
          'Send an Idempotency-Key, or a retry can undo a later change. If you reuse that key for a different ' +
          'update, or after an error, the update is executed as a new request.',
        params: NameParams,
        querystring: NoQuery,
        headers: ConditionalHeaders,
        body: QuotaUpdateBody,
        response: responses({ 200: Updated }, ['QUOTA_NOT_FOUND', 'QUOTA_CONFLICT', ...QUOTA_WRITE_ERRORS]),
      },
    },
    (request, reply) => executeUpdate(context, request, reply, OP.quotaUpdate),
  )
  app.delete(
    '/v1/quotas/:name',
    {
      config: { op: OP.quotaDelete },
      schema: {
        operationId: 'deleteQuota',
        summary: 'Delete a quota',
        description: 'The usage, assigned plans and anchors of its keys are kept, and apply again if it returns.',
        params: NameParams,
        querystring: DeleteQuery,
        headers: ConditionalHeaders,
        response: responses({ 200: QuotaDeleted }, ['QUOTA_NOT_FOUND', 'QUOTA_CONFLICT', ...QUOTA_WRITE_ERRORS]),
      },
    },
    (request, reply) =>
      execute(context, request, reply, OPERATIONS.quotaDelete, {
        ...request.params,
        eraseUsage: request.query.keepUsage === false,
        ...parsePrecondition(request),
      }),
  )
}

function readRoutes(app: App, context: Context): void {
  app.get(
    '/v1/quotas/:name',
    {
      config: { op: OP.quotaGet },
      schema: {
        operationId: 'getQuota',
        responseHeaders: ['ETag'],
        summary: 'Get a quota and its available tokens',
        params: NameParams,
        querystring: NoQuery,
        response: responses({ 200: Quota }, ['QUOTA_NOT_FOUND', 'NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const quota = await readState(context, request, () => context.replica.state.quota(name))
      if (quota === null) return sendProblem(request, reply, 'QUOTA_NOT_FOUND', `there is no quota ${name}`)
      reply.header('etag', etagOf(quota.version))
      return sendOk(request, reply, viewBody(quota))
    },
  )
  app.get(
    '/v1/quotas/:name/usage',
    {
      config: { op: OP.quotaGet },
      schema: {
        operationId: 'getQuotaUsage',
        summary: 'Get the spending rate of a shared quota, or the number of keys on each plan of a per-key quota',
        params: NameParams,
        querystring: NoQuery,
        response: responses({ 200: Usage }, ['QUOTA_NOT_FOUND', 'NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const quota = await readState(context, request, () => context.replica.state.quota(name))
      if (quota === null) return sendProblem(request, reply, 'QUOTA_NOT_FOUND', `there is no quota ${name}`)
      const { state } = context.replica
      const plans = Object.keys(quota.spec.plans).map((plan) => {
        const pendingKeys = state.pendingKeys(name, plan)
        return { plan, assignedKeys: state.assignedKeys(name, plan), ...(pendingKeys > 0 && { pendingKeys }) }
      })
      return sendOk(request, reply, { spentPerS: state.spentPerS(name), ...(quota.spec.perKey && { plans }) })
    },
  )
}

function listRoute(app: App, context: Context, activity: ClusterQuotaActivity): void {
  app.get(
    '/v1/quotas',
    {
      config: { op: OP.quotaList, needs: 'by name' },
      schema: {
        operationId: 'listQuotas',
        summary: 'List quotas in name order, or those that have recently denied takes or have waiting takes',
        querystring: QuotaListQuery,
        response: responses({ 200: QuotaPage }, ['NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const { after, order, limit = LIMITS.pageDefault } = request.query
      const prefix = checkPrefix(request.query.prefix ?? '', 'prefix')
      if (order !== undefined && order !== 'name') {
        if (after !== undefined)
          throw new ProtocolError(
            'INVALID_ARGUMENT',
            `after cannot be combined with order=${order}, which has one page`,
          )
        return sendOk(request, reply, await listThrottling(context, request, activity, { order, prefix, limit }))
      }
      const query = { prefix, after: after === undefined ? null : checkName(after, 'after'), limit }
      const page = await readState(context, request, () => listQuotas(context.replica.state, request.span.auth, query))
      return sendOk(request, reply, { quotas: page.rows.map((row) => viewBody(row)), next: page.next })
    },
  )
}

async function listThrottling(
  context: Context,
  request: FastifyRequest,
  activity: ClusterQuotaActivity,
  { order, prefix, limit }: { readonly order: Order; readonly prefix: string; readonly limit: number },
) {
  const { auth } = request.span
  await readState(context, request, () => auth.authorizeAny(['quota:read'], prefix))
  // Members filter by the caller's rights, so that hidden quotas do not crowd the visible ones out of their reports.
  const allowed = auth.rights.within('quota:read', prefix)
  const ranges = allowed.length > NAMES_MAX ? [{ prefix, isExact: false }] : allowed
  const visible = (name: string) => (auth.may('quota:read', name) ? context.replica.state.quota(name) : null)
  const isListed = (name: string) => visible(name) !== null
  const { counts, ...coverage } = await activity.throttling(order, ranges, isListed, Math.min(limit, NAMES_MAX))
  const quotas = counts.flatMap(([name, totals]) => {
    const view = visible(name)
    return view === null ? [] : [{ ...viewBody(view), ...totals }]
  })
  return { quotas, next: null, ...coverage }
}

function viewBody({ name, version, spec, available, outstanding, pausedMs }: QuotaView) {
  return { name, version, ...specBody(spec), available, outstanding, ...(pausedMs !== undefined && { pausedMs }) }
}
