/** Routes for the history, of one lease or of everything, and for cluster events. Pages are read from the replica and never cached. */

import {
  type ChainedEvent,
  checkName,
  checkPrefix,
  describe,
  downtimeOf,
  encodeCursor,
  invalidArgument,
  isoTimeOf,
  LIMITS,
  OP,
  parseEventTypes,
  parseInstant,
} from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { type Doubt, historyIdOf, type PageQuery, readHistoryPage, readPastHolders } from '../../intake/index.js'
import type { App, Context } from '../context.js'
import { readState } from '../dispatch/read.js'
import { type RouteReply, sendOk } from '../request/content-negotiation.js'
import type { Body } from '../schemas/bodies.js'
import {
  AllEventsQuery,
  ClusterEvents,
  ClusterEventsQuery,
  Events,
  EventsQuery,
  NameParams,
  responses,
} from '../schemas/common.js'
import { PastHolders, PastHoldersQuery } from '../schemas/lease-reads.js'

type ClusterEvent = Context['replica']['state']['clusterEvents'][number]

const READ_ERRORS = ['CURSOR_COMPACTED', 'AUDIT_CORRUPT', 'NO_QUORUM'] as const

export function historyRoutes(app: App, context: Context): void {
  app.get(
    '/v1/leases/:name/history',
    {
      config: { op: OP.history },
      schema: {
        operationId: 'listLeaseHistory',
        summary: 'List the history events of a lease',
        description: 'It pages and fails like `GET /v1/history`.',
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
  pastHoldersRoute(app, context)
  app.get(
    '/v1/history',
    {
      config: { op: OP.history, needs: 'by name' },
      schema: {
        operationId: 'listHistory',
        summary: 'List history events',
        description:
          'A cursor is valid on every member. Send the same `since`, `until` and `order` with every page. To ' +
          'poll after the last page, pass its `head` as `after`.\n\n' +
          'If `after` or `since` reaches events that were trimmed, the response is 410 CURSOR_COMPACTED. For ' +
          '`since`, its completeSince is the earliest time that succeeds. If a page reaches events that this ' +
          'member lacks, the response is 500 AUDIT_CORRUPT.',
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
  app.get(
    '/v1/cluster/history',
    {
      config: { op: 'cluster', needs: 'cluster:read' },
      schema: {
        operationId: 'listClusterHistory',
        summary: 'List the last 1,000 elections and membership changes',
        description:
          "They are recorded outside the hash chain. A new cluster's first election is not recorded, and a single server records one at every restart.",
        querystring: ClusterEventsQuery,
        response: responses({ 200: ClusterEvents }),
      },
    },
    (request, reply) => {
      const { sinceMs = 0, untilMs = Number.POSITIVE_INFINITY } = parseRange(request.query)
      const all = context.replica.state.clusterEvents
      const events = all.filter(({ atMs }) => sinceMs <= atMs && atMs < untilMs).map(clusterEventBody)
      const [oldest] = all
      const isTrimmed = oldest !== undefined && oldest.id > 1 && sinceMs < oldest.atMs
      return sendOk(request, reply, {
        events,
        ...(isTrimmed && { trimmedBefore: new Date(oldest.atMs).toISOString() }),
      })
    },
  )
}

const DOUBTS: Readonly<Record<Doubt, string>> = {
  beforeHistory: 'the history does not reach that far',
  gap: 'this member lacks a part of the history; try another member',
  lost: 'writes of that time may have been lost in a restore or a recovery',
  clock: "a leader's clock was wrong, so the dates of the history cannot be trusted around that time",
  tooMany: 'the lease has too many events around that time; search its history instead',
}

function pastHoldersRoute(app: App, context: Context): void {
  app.get(
    '/v1/leases/:name/holders',
    {
      config: { op: OP.history },
      schema: {
        operationId: 'listPastHolders',
        summary: 'List who held a lease at a past time',
        params: NameParams,
        querystring: PastHoldersQuery,
        response: responses({ 200: PastHolders }, ['AUDIT_CORRUPT', 'NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const atMs = parseInstantMs(request.query.at, 'at')
      const { holders, cluster, outage } = await readState(context, request, () => {
        request.span.auth.authorize('history:read', name)
        return readPastHolders(context.intake, name, atMs)
      })
      const timeOf = (ms: number | null): string | null => (ms === null ? null : isoTimeOf(ms))
      const isUnknown = typeof holders === 'string'
      const body: Body<'PastHolders'> = {
        name,
        at: isoTimeOf(atMs),
        holders: isUnknown
          ? null
          : holders.map(({ sinceMs, untilMs, ...who }) => ({ ...who, since: timeOf(sinceMs), until: timeOf(untilMs) })),
        ...(isUnknown && { unknown: { reason: holders, detail: DOUBTS[holders] } }),
        cluster,
        ...(outage && { outage: { minMs: outage.minMs, maxMs: outage.maxMs, endedAt: isoTimeOf(outage.endMs) } }),
      }
      return sendOk(request, reply, body)
    },
  )
}

const parseRange = ({ since, until }: Body<'ClusterEventsQuery'>) => ({
  sinceMs: since === undefined ? undefined : parseInstantMs(since, 'since'),
  untilMs: until === undefined ? undefined : parseInstantMs(until, 'until'),
})

const toPageQuery = ({ after, limit, type, principal, holder, order, gaps, ...range }: Body<'EventsQuery'>) => ({
  cursor: after ?? null,
  pools: true,
  access: true,
  schedules: true,
  types: type === undefined ? undefined : parseEventTypes(type, 'type'),
  principal,
  holder,
  limit: limit ?? LIMITS.pageDefault,
  ...parseRange(range),
  newestFirst: order === 'newest',
  skipGaps: gaps === 'skip',
})

/** Requires a time zone, because members may be in different ones. Throws ProtocolError INVALID_ARGUMENT. */
function parseInstantMs(text: string, field: string): number {
  const ms = parseInstant(text)
  if (ms !== null) return ms
  const expected = 'a timestamp with a time zone, such as 2026-11-22T18:18:05Z, whose date and time exist'
  throw invalidArgument(`${field}: must be ${expected}, not ${describe(text)}`)
}

async function sendPage(
  context: Context,
  request: FastifyRequest,
  reply: RouteReply<typeof Events>,
  query: PageQuery,
): Promise<FastifyReply> {
  const read = () => readHistoryPage(context.intake, request.span.auth, query)
  const page = await readState(context, request, read, { barrier: false })
  const historyId = historyIdOf(context.replica)
  const { events, next, head, gaps, remaining, trimmedBeforeMs } = page
  return sendOk(request, reply, {
    // The check for unknown fields cannot follow a union such as `change`.
    events: events.map((event): Omit<Body<'HistoryEvent'>, 'change'> => eventBody(event, historyId)),
    next,
    head,
    ...(next !== null && { remaining }),
    ...(trimmedBeforeMs !== null && { trimmedBefore: new Date(trimmedBeforeMs).toISOString() }),
    ...(gaps.length > 0 && { gaps }),
  })
}

function clusterEventBody(event: ClusterEvent): Body<'ClusterEvent'> {
  const { id, type, member, detail, term, atMs, afterSeq, recovery } = event
  const downtime = downtimeOf(event)
  const outage = { ...(downtime && { downtime }), ...(recovery && { recovery }) }
  const [previousLeader, directoryId] = type === 'leaderElected' ? [detail || null, null] : [null, detail]
  return { id, type, member, previousLeader, directoryId, term, at: new Date(atMs).toISOString(), afterSeq, ...outage }
}

/** The JSON form of an event. */
export function eventBody(event: ChainedEvent, historyId: string): Body<'HistoryEvent'> {
  const { seq, type, name, holder, token, reason, cause, principal, wallMs, clusterMs, ...rest } = event
  return {
    seq,
    cursor: encodeCursor(historyId, seq),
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
