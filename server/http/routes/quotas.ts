/** Quota routes: set, delete, get, list, and top keys. See also quota-take.ts and quota-keys.ts. */
import { checkName, checkPrefix, checkQuotaSpec, LIMITS, OP, type QuotaView } from '@leasehold/protocol'
import { listQuotas } from '../../intake/index.js'
import type { App } from '../app.js'
import type { Context } from '../context.js'
import { parseRequestToken, specBody, submitCommand } from '../dispatch/mutation.js'
import { readState } from '../dispatch/read.js'
import { sendProblem } from '../observability/request-span.js'
import { sendBody } from '../request/content-negotiation.js'
import { ConditionalHeaders, etagOf, parsePrecondition } from '../request/preconditions.js'
import { ListQuery, NameParams, NoQuery, responses } from '../schemas/common.js'
import {
  Quota,
  QuotaBody,
  QuotaDeleted,
  QuotaSetResponse,
  Quotas,
  TOP_DEFAULT,
  Top,
  TopQuery,
} from '../schemas/quota.js'

export const QUOTA_WRITE_ERRORS = [
  'NO_QUORUM',
  'OUTCOME_UNKNOWN',
  'LIMIT_REACHED',
  'UPGRADE_PENDING',
  'STALE',
  'IDEMPOTENCY_MISMATCH',
  'VERSION_CHANGED',
] as const

export function quotaRoutes(app: App, context: Context): void {
  setRoute(app, context)
  deleteRoute(app, context)
  getRoute(app, context)
  listRoute(app, context)
  topRoute(app, context)
}

function setRoute(app: App, context: Context): void {
  app.put(
    '/v1/quotas/:name',
    {
      config: { op: OP.quotaSet },
      schema: {
        summary: 'Create a quota or replace its settings',
        description: 'Omitted fields take their defaults.',
        params: NameParams,
        querystring: NoQuery,
        headers: ConditionalHeaders,
        body: QuotaBody,
        response: responses({ 200: QuotaSetResponse }, [
          'UNSUPPORTED_MEDIA_TYPE' as const,
          'TOO_LARGE' as const,
          'QUOTA_CONFLICT' as const,
          ...QUOTA_WRITE_ERRORS,
        ]),
      },
    },
    (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const spec = checkQuotaSpec(request.body)
      const { principal } = request.span
      return submitCommand(context, request, reply, {
        op: OP.quotaSet,
        principal,
        name,
        spec,
        request: parseRequestToken(context, request),
        ...parsePrecondition(request),
      })
    },
  )
}

function deleteRoute(app: App, context: Context): void {
  app.delete(
    '/v1/quotas/:name',
    {
      config: { op: OP.quotaDelete },
      schema: {
        summary: 'Delete a quota',
        params: NameParams,
        querystring: NoQuery,
        headers: ConditionalHeaders,
        response: responses({ 200: QuotaDeleted }, [
          'UNSUPPORTED_MEDIA_TYPE' as const,
          'TOO_LARGE' as const,
          'QUOTA_NOT_FOUND' as const,
          'QUOTA_CONFLICT' as const,
          ...QUOTA_WRITE_ERRORS,
        ]),
      },
    },
    (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const { principal } = request.span
      return submitCommand(context, request, reply, {
        op: OP.quotaDelete,
        principal,
        name,
        request: parseRequestToken(context, request),
        ...parsePrecondition(request),
      })
    },
  )
}

function getRoute(app: App, context: Context): void {
  app.get(
    '/v1/quotas/:name',
    {
      config: { op: OP.quotaGet },
      schema: {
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
      sendBody(reply, request.span.medium, 200, viewBody(quota))
      return reply
    },
  )
}

function listRoute(app: App, context: Context): void {
  app.get(
    '/v1/quotas',
    {
      config: { op: OP.quotaList, needs: 'by name' },
      schema: {
        summary: 'List quotas in name order',
        querystring: ListQuery,
        response: responses({ 200: Quotas }, ['NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const { prefix, after, limit } = request.query
      const query = {
        prefix: checkPrefix(prefix ?? '', 'prefix'),
        after: after === undefined ? null : checkName(after, 'after'),
        limit: limit ?? LIMITS.pageDefault,
      }
      const page = await readState(context, request, () => listQuotas(context.replica.state, request.span.auth, query))
      sendBody(reply, request.span.medium, 200, { quotas: page.rows.map(viewBody), next: page.next })
      return reply
    },
  )
}

function topRoute(app: App, context: Context): void {
  app.get(
    '/v1/quotas/:name/top',
    {
      config: { op: OP.quotaTop },
      schema: {
        summary: 'List the keys of a per-key quota that request the most tokens',
        params: NameParams,
        querystring: TopQuery,
        response: responses({ 200: Top }, ['QUOTA_NOT_FOUND', 'NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const query = { name: checkName(request.params.name, 'name'), limit: request.query.limit ?? TOP_DEFAULT }
      const top = await readState(context, request, () => context.intake.quotas.top(query))
      sendBody(reply, request.span.medium, 200, top)
      return reply
    },
  )
}

function viewBody({ name, version, spec, available, outstanding }: QuotaView): object {
  return { name, version, ...specBody(spec), available, outstanding }
}
