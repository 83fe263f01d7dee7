/** Routes for the history, of one lease or of everything. Pages are read from the replica and never cached. */

import { type ChainedEvent, checkName, checkPrefix, encodeCursor, LIMITS, OP, ProtocolError } from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { type PageQuery, readHistoryPage } from '../../intake/index.js'
import type { App, Context } from '../context.js'
import { readState } from '../dispatch/read.js'
import { type RouteReply, sendOk } from '../request/content-negotiation.js'
import type { Body } from '../schemas/bodies.js'
import { AllEventsQuery, Events, EventsQuery, NameParams, responses } from '../schemas/common.js'

const READ_ERRORS = ['CURSOR_COMPACTED', 'AUDIT_CORRUPT', 'NO_QUORUM'] as const

export function historyRoutes(app: App, context: Context): void {
  app.get(
    '/v1/leases/:name/history',
    {
      config: { op: OP.history },
      schema: {
        operationId: 'listLeaseHistory',
        summary: 'List the history events of a lease',
        params: NameParams,
        querystring: EventsQuery,
        response: responses({ 200: Events }, READ_ERRORS),
      },
    },
    (request, reply) => {
      const name = checkName(request.params.name, 'name')
      return sendPage(context, request, reply, { name, prefix: null, ...toPageQuery(request.query) })
    },
  )
  app.get(
    '/v1/history',
    {
      config: { op: OP.history, needs: 'by name' },
      schema: {
        operationId: 'listHistory',
        summary: 'List history events, optionally by name prefix',
        querystring: AllEventsQuery,
        response: responses({ 200: Events }, READ_ERRORS),
      },
    },
    (request, reply) => {
      const { prefix } = request.query
      const checked = prefix === undefined || prefix === '' ? null : checkPrefix(prefix, 'prefix')
      return sendPage(context, request, reply, { name: null, prefix: checked, ...toPageQuery(request.query) })
    },
  )
}

const toPageQuery = ({ after, limit, since, until, order, gaps }: Body<'EventsQuery'>) => ({
  cursor: after ?? null,
  pools: true,
  access: true,
  limit: limit ?? LIMITS.pageDefault,
  sinceMs: since === undefined ? undefined : parseInstantMs(since, 'since'),
  untilMs: until === undefined ? undefined : parseInstantMs(until, 'until'),
  newestFirst: order === 'newest',
  skipGaps: gaps === 'skip',
})

const INSTANT = /^\d{4}-\d\d-\d\dT\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:\d\d)$/i

/** Requires a time zone, because members may be in different ones. Throws ProtocolError INVALID_ARGUMENT. */
function parseInstantMs(text: string, field: string): number {
  const ms = INSTANT.test(text) ? Date.parse(text) : Number.NaN
  if (Number.isNaN(ms))
    throw new ProtocolError(
      'INVALID_ARGUMENT',
      `${field}: must be a timestamp with a time zone, such as 2026-11-22T18:18:05Z`,
    )
  return ms
}

async function sendPage(
  context: Context,
  request: FastifyRequest,
  reply: RouteReply<typeof Events>,
  query: PageQuery,
): Promise<FastifyReply> {
  const { clusterId } = context.replica.status
  const read = () => readHistoryPage(context.intake, request.span.auth, query)
  const { events, next, head, gaps } = await readState(context, request, read, { barrier: false })
  return sendOk(request, reply, {
    events: events.map((event) => eventBody(event, clusterId)),
    next,
    head,
    ...(gaps.length > 0 && { gaps }),
  })
}

/** The JSON form of an event. */
export function eventBody(event: ChainedEvent, clusterId: string): Body<'HistoryEvent'> {
  const { seq, type, name, holder, token, reason, cause, principal, wallMs, clusterMs, ...rest } = event
  return {
    seq,
    cursor: encodeCursor(clusterId, seq),
    type,
    name,
    holder,
    token,
    reason,
    cause,
    principal,
    at: new Date(wallMs).toISOString(),
    clusterMs,
    ...rest,
  }
}
