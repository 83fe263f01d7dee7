/**
 * Routes for cluster status and membership changes. Only the leader makes changes. A follower redirects the caller to
 * it (307), or forwards the change on request: behind a load balancer, a redirect could lead back to the follower.
 */

import {
  checkMemberId,
  downtimeOf,
  type ErrorCode,
  externalStoreOf,
  memberOf,
  ProtocolError,
} from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import {
  type ChangeOutcome,
  type ClusterChange,
  executeChange,
  holdsFormat,
  type PeerPort,
} from '../../../replica/index.js'
import type { App, Context } from '../context.js'
import { sendProblem } from '../observability/request-span.js'
import { authorizeRoute } from '../request/authenticate.js'
import { type RouteReply, sendBody, sendOk } from '../request/content-negotiation.js'
import type { Body } from '../schemas/bodies.js'
import {
  AddBody,
  BODY_ERRORS,
  Cluster,
  IdParams,
  NoQuery,
  ReplaceBody,
  ReplacementPending,
  responses,
  TransferLeadershipBody,
} from '../schemas/common.js'
import { lastBackup } from './backup.js'

const CHANGE_ERRORS = ['MEMBER_NOT_FOUND', 'MEMBERSHIP_CONFLICT', 'NO_QUORUM', 'OUTCOME_UNKNOWN'] as const
/** The responses of a membership change, including a follower's redirect. */
const changeResponses = (more: readonly ErrorCode[] = []) => ({
  ...responses({ 200: Cluster }, [...CHANGE_ERRORS, ...more]),
  307: { description: 'Not the leader. Repeat the request at Location, or send the header Leasehold-Forward: true' },
})

type UrlContext = Pick<Context, 'replica' | 'url'>

export function clusterRoutes(app: App, context: Context): void {
  app.get(
    '/v1/cluster',
    {
      config: { op: 'cluster', needs: 'cluster:read' },
      schema: {
        operationId: 'getCluster',
        summary: "Get this member's view of the cluster: members, leader, term and cluster time",
        querystring: NoQuery,
        response: responses({ 200: Cluster }),
      },
    },
    (request, reply) => sendOk(request, reply, clusterBody(context)),
  )
  memberRoutes(app, context)
  app.post(
    '/v1/cluster/transfer',
    {
      config: { needs: 'cluster:operate' },
      schema: {
        operationId: 'transferLeadership',
        summary: 'Transfer leadership to another voter',
        querystring: NoQuery,
        body: TransferLeadershipBody,
        response: changeResponses(BODY_ERRORS),
      },
    },
    (request, reply) => handleChange(context, request, reply, { kind: 'transfer', member: request.body.to }),
  )
}

function memberRoutes(app: App, context: Context): void {
  app.post(
    '/v1/cluster/members',
    {
      config: { needs: 'cluster:operate' },
      schema: {
        operationId: 'addMember',
        summary: 'Add a member as a learner',
        querystring: NoQuery,
        body: AddBody,
        response: changeResponses(BODY_ERRORS),
      },
    },
    (request, reply) => {
      const { id: member, peerUrl: address, directoryId } = request.body
      return handleChange(context, request, reply, { kind: 'add', member, address, directoryId })
    },
  )
  app.post(
    '/v1/cluster/members/:id/promote',
    {
      config: { needs: 'cluster:operate' },
      schema: {
        operationId: 'promoteMember',
        summary: 'Promote a learner to a voter',
        params: IdParams,
        querystring: NoQuery,
        response: changeResponses(),
      },
    },
    (request, reply) => handleChange(context, request, reply, { kind: 'promote', member: request.params.id }),
  )
  app.delete(
    '/v1/cluster/members/:id',
    {
      config: { needs: 'cluster:operate' },
      schema: {
        operationId: 'removeMember',
        summary: 'Remove a member',
        params: IdParams,
        querystring: NoQuery,
        response: changeResponses(),
      },
    },
    (request, reply) => handleChange(context, request, reply, { kind: 'remove', member: request.params.id }),
  )
  app.post(
    '/v1/cluster/members/:id/replace',
    {
      config: { needs: 'cluster:operate' },
      schema: {
        operationId: 'replaceMember',
        summary: 'Replace a member whose data directory is lost',
        description: 'Repeat the request while it returns 202. To keep the address, send `{}`.',
        params: IdParams,
        querystring: NoQuery,
        body: ReplaceBody,
        response: {
          ...changeResponses(BODY_ERRORS),
          ...responses({ 202: ReplacementPending }, [...CHANGE_ERRORS, ...BODY_ERRORS]),
        },
      },
    },
    (request, reply) => {
      const member = checkMemberId(request.params.id, 'id')
      return handleChange(context, request, reply, { kind: 'replace', member, address: request.body.peerUrl })
    },
  )
}

/** Executes the change, forwards it, or redirects the caller. Responds with the resulting cluster status. */
async function handleChange(
  context: Context,
  request: FastifyRequest,
  reply: RouteReply<typeof Cluster>,
  change: ClusterChange,
): Promise<FastifyReply> {
  const { leader, memberId } = context.replica.status
  const asksToForward = request.headers['leasehold-forward'] === 'true'
  const via = asksToForward && leader !== null && leader !== memberId ? context.peers : undefined
  if (leader !== memberId && via === undefined) return redirect(context, request, reply, leader)
  const { principal } = request.span
  const { method, url } = request.raw
  const logFields = { request: request.id, principal, method, url }
  context.telemetry.log('info', 'cluster change requested', logFields)
  const { pending } = await (via === undefined
    ? executeChange(context, change)
    : forward(context, via, request, change))
  if (pending !== null) {
    sendBody(reply, request.span.medium, 202, { ...clusterBody(context), pending } satisfies Body<'ReplacementPending'>)
    return reply
  }
  context.telemetry.log('info', 'cluster change done', logFields)
  return sendOk(request, reply, clusterBody(context))
}

function redirect(context: Context, request: FastifyRequest, reply: FastifyReply, leader: string | null): FastifyReply {
  const url = leader === null ? null : urlOf(context, leader)
  if (url !== null) return reply.redirect(`${url}${request.raw.url}`, 307)
  const detail =
    leader === null ? 'the cluster has no leader' : `send this request to the leader, ${leader}; its URL is not known`
  return sendProblem(request, reply, 'NO_QUORUM', detail, {}, context.intake.retryAfterMs())
}

async function forward(
  { replica }: Context,
  peers: PeerPort,
  request: FastifyRequest,
  change: ClusterChange,
): Promise<ChangeOutcome> {
  // A follower may lag: authorize again with every key and role change that the leader has committed.
  await replica.readBarrier()
  authorizeRoute(request)
  const leader = replica.leaderPeer
  if (leader === null) throw new ProtocolError('NO_QUORUM', 'the cluster has no leader')
  const outcome = await peers.forward(leader, change, request.span.principal)
  // So that the response shows the change. The barrier fails if this member was removed, but the change is done.
  await replica.readBarrier().catch(() => {})
  return outcome
}

function clusterBody(context: Context) {
  const { clusterId, leader, term, commitIndex, clusterMs, format, leases, waiters } = context.replica.status
  const { version, displayName } = context
  const members = membersBody(context)
  const data = { format, election: currentElection(context), backup: lastBackup(context), ...engineBody(context) }
  return { clusterId, displayName, leader, term, commitIndex, clusterMs, members, leases, waiters, version, ...data }
}

function engineBody(context: Context): Pick<Body<'Cluster'>, 'engine' | 'etcd' | 'postgres' | 'wait'> {
  const { replica, metrics } = context
  const { status, state } = replica
  const { etcd, postgres, wait } = status
  const problem = etcd?.problem ?? metrics?.gaugeReason('etcd_size_unknown') ?? null
  const engine = externalStoreOf(status)?.engine ?? 'raft'
  return {
    engine,
    ...(etcd && { etcd: { ...etcd, problem } }),
    ...(postgres && { postgres: { ...postgres, armed: state.roster?.armed === true, ...lastFailover(context) } }),
    ...(wait && { wait: { ...wait, members: [...wait.members] } }),
  }
}

function lastFailover({ replica, clock }: Context): Pick<NonNullable<Body<'Cluster'>['postgres']>, 'lastFailover'> {
  const event = replica.state.clusterEvents.findLast(
    ({ recovery }) => recovery?.cause === 'failover' || recovery?.cause === 'loss',
  )
  if (event === undefined) return {}
  const [{ atMs }, downtime] = [event, downtimeOf(event)]
  const ageMs = Math.max(0, Math.floor(clock.wallMs() - atMs))
  return { lastFailover: { atMs, ageMs, ...(downtime && { downtime }), recovery: event.recovery! } }
}

function currentElection({ replica: { state, status }, clock }: Context): { atMs: number; ageMs: number } | null {
  const { election } = state
  if (status.leader === null || election?.term !== status.term) return null
  return { atMs: election.atMs, ageMs: Math.max(0, Math.floor(clock.wallMs() - election.atMs)) }
}

function membersBody(context: Context): Body<'Member'>[] {
  const { memberId, self, leader, appliedIndex, peerApplied, connectedPeers, peers } = context.replica.status
  const { unreachedPeers } = context.replica.status
  const { configuration, members } = context.replica.state
  const known = new Map(peers.map((status) => [status.peer, status]))
  const peerIds = configuration === null ? [self] : Object.keys(configuration.addresses).sort()
  return peerIds.map((peer) => {
    const id = memberOf(peer)
    const voter = configuration === null || configuration.voters.includes(peer) || configuration.outgoing.includes(peer)
    const registered = members.find((member) => member.id === id)
    const dialError = connectedPeers?.has(peer) ? undefined : unreachedPeers?.get(peer)
    return {
      id,
      role: leader === id && voter ? 'leader' : voter ? 'follower' : 'learner',
      url: id === memberId ? context.url() : urlOf(context, id),
      peerUrl: configuration?.addresses[peer] ?? null,
      voter,
      appliedIndex: peer === self ? appliedIndex : (peerApplied.get(peer) ?? known.get(peer)?.match ?? null),
      directoryId: peer.slice(id.length + 1),
      reached: peer === self ? true : (known.get(peer)?.active ?? connectedPeers?.has(peer) ?? null),
      ...(dialError !== undefined && { dialError }),
      format: registered?.formatMax ?? null,
      holdsFormat: registered !== undefined && holdsFormat(registered),
    }
  })
}

/** The member's advertised client URL, or null if it has not published one. */
function urlOf(context: UrlContext, id: string): string | null {
  if (id === context.replica.status.memberId) return context.url()
  const url = context.replica.state.members.find((member) => member.id === id)?.url
  return url === undefined || url === '' ? null : url
}

/** The leader's client URL, or null if there is no leader or its URL is not known. */
export function leaderUrlOf(context: UrlContext): string | null {
  const { leader } = context.replica.status
  return leader === null ? null : urlOf(context, leader)
}
