/** Lease routes: acquire, cancel, renew, release, transfer, revoke, get and list. */

import { checkName, LIMITS, OP, OPERATIONS, ProtocolError } from '@leasehold/protocol'
import { jobSummaryBody, notHeldDetail, readLease, statusDateMs } from '../../intake/index.js'
import type { App, Context } from '../context.js'
import { leaseBody, waitersBody } from '../dispatch/lease-bodies.js'
import { execute, parseRequestToken, submitCommand } from '../dispatch/mutation.js'
import { readState } from '../dispatch/read.js'
import { sendProblem } from '../observability/request-span.js'
import { sendOk } from '../request/content-negotiation.js'
import {
  AcquireBody,
  AcquireHeaders,
  BODY_ERRORS,
  Canceled,
  CancelHeaders,
  Granted,
  Headers,
  HolderQuery,
  IdempotentHeaders,
  NameParams,
  NoQuery,
  Offered,
  Released,
  Revoked,
  responses,
  TokenBody,
  TransferBody,
  Transferred,
} from '../schemas/common.js'
import { Lease, Waiters, WaitersQuery } from '../schemas/lease-reads.js'
import { leaseListRoute } from './lease-list.js'

const WRITE_ERRORS = [...BODY_ERRORS, 'LIMIT_REACHED', 'NO_QUORUM', 'OUTCOME_UNKNOWN'] as const
const IDEMPOTENCY_ERRORS = ['STALE', 'IDEMPOTENCY_MISMATCH'] as const

export function leaseRoutes(app: App, context: Context): void {
  acquireRoutes(app, context)
  holderRoutes(app, context)
  transferAndRevokeRoutes(app, context)
  readRoutes(app, context)
}

function acquireRoutes(app: App, context: Context): void {
  app.put(
    '/v1/leases/:name',
    {
      config: { op: OP.acquire },
      schema: {
        operationId: 'acquireLease',
        summary: 'Acquire a lease, optionally waiting for it',
        description:
          'If the lease is free, the response is a grant (200). If it is held, the response is 409 LEASE_HELD.\n\n' +
          'With waitMs, the request joins a queue instead. It stays open until it times out (409) or gets an ' +
          'offer (202). Claim the offer by renewing its `token` within claimWithinMs.\n\n' +
          'Closing the connection leaves the queue. If the request has an Idempotency-Key or a ' +
          'Leasehold-Sequence, its position and deadline are kept for 5 s, so you can repeat it on any member. ' +
          'Do so if a proxy closes the idle connection, or returns 502 or 504.',
        params: NameParams,
        querystring: NoQuery,
        headers: AcquireHeaders,
        body: AcquireBody,
        response: responses({ 200: Granted, 202: Offered }, [
          ...WRITE_ERRORS,
          ...IDEMPOTENCY_ERRORS,
          'LEASE_HELD',
          'STILL_WAITING',
          'LEASE_LOST',
          'UPGRADE_PENDING',
        ]),
      },
    },
    (request, reply) => execute(context, request, reply, OPERATIONS.acquire, { ...request.body, ...request.params }),
  )
  app.post(
    '/v1/leases/:name/cancel',
    {
      config: { op: OP.cancelWait },
      schema: {
        operationId: 'cancelAcquire',
        summary: 'Cancel the acquire that has this Idempotency-Key or Leasehold-Sequence',
        description:
          'This removes the request from the queue, or releases the grant or offer that it has already received.',
        params: NameParams,
        querystring: NoQuery,
        headers: CancelHeaders,
        response: responses({ 200: Canceled }, [...WRITE_ERRORS, 'UPGRADE_PENDING']),
      },
    },
    (request, reply) => {
      checkName(request.params.name, 'name')
      const token = parseRequestToken(context, request)
      if (token === null)
        throw new ProtocolError(
          'INVALID_ARGUMENT',
          'Idempotency-Key: send the key, or the Leasehold-Sequence, of the acquire to cancel',
        )
      const { scope, key } = token
      const { principal } = request.span
      return submitCommand(context, request, reply, { op: OP.cancelWait, principal, scope, key })
    },
  )
}

/** The routes that the holder calls with its fencing token. */
function holderRoutes(app: App, context: Context): void {
  app.post(
    '/v1/leases/:name/renew',
    {
      config: { op: OP.renew },
      schema: {
        operationId: 'renewLease',
        summary: 'Renew a lease, or claim an offer',
        description:
          'A renewal is safe to retry. It can also report the outcomes of runs that have ended, with `runs`.\n\n' +
          'If the grant has ended, the response is 410 LEASE_LOST. Its `reason` is `expired`, `released`, ' +
          '`revoked` or `transferred`. After an hour at most, the reason becomes `superseded` if the name has a ' +
          'newer grant, and otherwise `unknown`.',
        params: NameParams,
        querystring: NoQuery,
        headers: Headers,
        body: TokenBody,
        response: responses({ 200: Granted }, [...WRITE_ERRORS, 'LEASE_LOST']),
      },
    },
    (request, reply) => {
      if (request.body.keepMs !== undefined)
        throw new ProtocolError('INVALID_ARGUMENT', 'body: keepMs applies only to a release')
      return execute(context, request, reply, OPERATIONS.renew, { ...request.body, ...request.params })
    },
  )
  app.post(
    '/v1/leases/:name/release',
    {
      config: { op: OP.release },
      schema: {
        operationId: 'releaseLease',
        summary: 'Release a lease',
        description:
          'A release is safe to retry. It does not accept `record`, expectEveryMs or `daemon`.\n\n' +
          'If the lease was acquired with `record`, report the outcome with `runs`. If a recorded grant expires, ' +
          'or is revoked or canceled, the cluster records that as an error. It does not do so for a job that has ' +
          'already reported its outcome.',
        params: NameParams,
        querystring: NoQuery,
        headers: Headers,
        body: TokenBody,
        response: responses({ 200: Released }, [...WRITE_ERRORS, 'LEASE_LOST', 'UPGRADE_PENDING']),
      },
    },
    (request, reply) => {
      if ((request.body.record ?? request.body.expectEveryMs ?? request.body.daemon) !== undefined)
        throw new ProtocolError('INVALID_ARGUMENT', 'body: record and expectEveryMs do not apply to a release')
      return execute(context, request, reply, OPERATIONS.release, { ...request.body, ...request.params })
    },
  )
}

function transferAndRevokeRoutes(app: App, context: Context): void {
  app.post(
    '/v1/leases/:name/transfer',
    {
      config: { op: OP.transfer },
      schema: {
        operationId: 'transferLease',
        summary: 'Transfer a lease to a holder that is waiting for it',
        description:
          'The waiter gets an offer. A transfer is safe to retry. If you get no response, it may still succeed, ' +
          'so stop using the lease. A transfer cannot report an outcome, so report that with a renewal first.',
        params: NameParams,
        querystring: NoQuery,
        headers: Headers,
        body: TransferBody,
        response: responses({ 200: Transferred }, [...WRITE_ERRORS, 'LEASE_LOST', 'NO_SUCH_WAITER']),
      },
    },
    (request, reply) => execute(context, request, reply, OPERATIONS.transfer, { ...request.body, ...request.params }),
  )
  app.delete(
    '/v1/leases/:name',
    {
      config: { op: OP.revoke },
      schema: {
        operationId: 'revokeLease',
        summary: 'Revoke every grant of a lease, or one of them',
        description: '`token` may be in the body instead of the URL.',
        params: NameParams,
        querystring: HolderQuery,
        headers: IdempotentHeaders,
        response: responses({ 200: Revoked }, [
          ...WRITE_ERRORS,
          ...IDEMPOTENCY_ERRORS,
          'LEASE_NOT_FOUND',
          'UPGRADE_PENDING',
        ]),
      },
    },
    (request, reply) => execute(context, request, reply, OPERATIONS.revoke, { ...request.query, ...request.params }),
  )
}

function readRoutes(app: App, context: Context): void {
  app.get(
    '/v1/leases/:name',
    {
      config: { op: OP.get },
      schema: {
        operationId: 'getLease',
        summary: 'Get a lease and its holders',
        description:
          'The response is 404 if the lease has no holder, or none with this `token`. Without `token`, the ' +
          'response has `job` if outcomes are recorded for the name.',
        params: NameParams,
        querystring: HolderQuery,
        response: responses({ 200: Lease }, ['LEASE_NOT_FOUND', 'NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const { token } = request.query
      const lease = await readState(context, request, () => {
        const { state } = context.replica
        const view = readLease(state, name, token)
        if (view === null) return null
        const body = leaseBody(state, view)
        // Holders poll for their own token, which must not cost a pass over all slots.
        const job = token === undefined ? state.job(name, statusDateMs(context)) : null
        return job === null ? body : { ...body, job: jobSummaryBody(job) }
      })
      if (lease === null) return sendProblem(request, reply, 'LEASE_NOT_FOUND', notHeldDetail(name, token))
      return sendOk(request, reply, lease)
    },
  )
  app.get(
    '/v1/leases/:name/waiters',
    {
      config: { op: OP.get, needs: 'by name' },
      schema: {
        operationId: 'listWaiters',
        summary: 'List the first waiters of a lease',
        params: NameParams,
        querystring: WaitersQuery,
        response: responses({ 200: Waiters }, ['NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const queue = await readState(context, request, () => {
        request.span.auth.authorize('lease:read', name)
        return waitersBody(context.replica.state, name, request.query.limit ?? LIMITS.pageDefault)
      })
      return sendOk(request, reply, queue)
    },
  )
  leaseListRoute(app, context)
}
