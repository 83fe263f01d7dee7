/** Worker routes: join, check in, leave, cordon and list. */
import { checkName, OP, OPERATIONS, ProtocolError, type WorkerView } from '@leasehold/protocol'
import type { App, Context } from '../context.js'
import { execute } from '../dispatch/mutation.js'
import { poolNotFoundDetail, stateName } from '../dispatch/pool-responses.js'
import { readState } from '../dispatch/read.js'
import { defaultToEmptyBody, sendOk } from '../request/content-negotiation.js'
import { BODY_ERRORS, Exact, Headers, IdempotentHeaders, NameParams, NoQuery, responses } from '../schemas/common.js'
import {
  LeaveQuery,
  WorkerBody,
  WorkerCordoned,
  WorkerLeft,
  WorkerParams,
  WorkerResponse,
  Workers,
} from '../schemas/pool.js'
import { POOL_WRITE_ERRORS } from './pools.js'

export function workerRoutes(app: App, context: Context): void {
  putRoute(app, context)
  deleteRoute(app, context)
  cordonRoute(app, context, true)
  cordonRoute(app, context, false)
  listRoute(app, context)
}

function putRoute(app: App, context: Context): void {
  app.put(
    '/v1/pools/:name/workers/:worker',
    {
      config: { op: OP.workerJoin },
      preValidation: defaultToEmptyBody,
      schema: {
        operationId: 'joinOrCheckIn',
        summary: 'Join a pool as a worker, or check in',
        description:
          'To join, send no `token`. If another process has the ID, the join fails with 409 LEASE_HELD. To check ' +
          'in, send only the `token` that the join returned. To change its zone, weight or meta, a worker must ' +
          'join again.\n\n' +
          'After an outage, keep checking in with the same token. If a check-in returns 410 LEASE_LOST, its ' +
          '`reason` decides what the worker must do:\n\n' +
          '- `expired`: it missed its TTL, and is down or a tombstone. Join again.\n' +
          '- `unknown`: it was down, and the pool no longer has its ID. Join again.\n' +
          '- `superseded`: another process has joined with the ID, possibly while this one was down. Stop.\n' +
          '- `revoked`: an operator removed it while it was checking in. Stop.\n' +
          '- `released`: it has left, or it was removed while it was down and still has an entry. Stop.\n' +
          '- `deleted`: the pool was deleted. Stop, even if the pool exists again.',
        params: WorkerParams,
        querystring: NoQuery,
        headers: IdempotentHeaders,
        body: WorkerBody,
        response: responses({ 200: WorkerResponse }, [
          'POOL_NOT_FOUND',
          'POOL_CONFLICT',
          'LEASE_HELD',
          'LEASE_LOST',
          ...POOL_WRITE_ERRORS,
        ]),
      },
    },
    (request, reply) => {
      const { span, body, params } = request
      if (body.token === undefined)
        return execute(context, request, reply, OPERATIONS.workerJoin, { ...body, ...params })
      if (body.takeover)
        throw new ProtocolError('INVALID_ARGUMENT', 'give token to check in or takeover to join, not both')
      span.op = OP.workerCheckIn
      checkUnchanged(context.replica.state.poolWorker(params.name, params.worker), body)
      return execute(context, request, reply, OPERATIONS.workerCheckIn, { ...params, token: body.token })
    },
  )
}

type CheckInBody = { readonly [K in 'zone' | 'weight' | 'ttlMs' | 'meta' | 'token']?: unknown }

/** A check-in cannot change a worker's settings, so a differing value throws ProtocolError POOL_CONFLICT. */
function checkUnchanged(current: WorkerView | null, body: CheckInBody): void {
  if (current === null || current.token !== body.token) return
  for (const field of ['zone', 'weight', 'ttlMs', 'meta'] as const) {
    if (body[field] === undefined || body[field] === current[field]) continue
    const detail = `${current.id} joined with ${field} ${current[field]}, not ${body[field]}; to change it, leave and join again`
    throw new ProtocolError('POOL_CONFLICT', detail, { reason: 'inUse', values: {}, field: [field] })
  }
}

function deleteRoute(app: App, context: Context): void {
  app.delete(
    '/v1/pools/:name/workers/:worker',
    {
      config: { op: OP.workerLeave },
      schema: {
        operationId: 'removeWorker',
        summary: 'Remove a worker from a pool immediately',
        description:
          'A worker leaves by sending its `token`, and its tenants get another worker. An operator omits the ' +
          'token to remove it by force.\n\n' +
          'A leave is safe to repeat, and also succeeds with an expired token. A worker that is stuck or ' +
          'unhealthy must therefore send `crashed=true`, or not leave at all. A plain leave would let the tenant ' +
          'that caused the problem move on to other workers.\n\n' +
          'A leave returns 410 if another process has the ID, and 404 if the pool is gone. Neither needs a retry.',
        params: WorkerParams,
        querystring: LeaveQuery,
        headers: Headers,
        response: responses({ 200: WorkerLeft }, [
          ...BODY_ERRORS,
          'POOL_NOT_FOUND',
          'LEASE_LOST',
          'NO_QUORUM',
          'OUTCOME_UNKNOWN',
          'UPGRADE_PENDING',
        ]),
      },
    },
    (request, reply) => {
      const { token } = request.query
      const keepPlace = request.query.keepPlace === 'true'
      const crashed = request.query.crashed === 'true'
      if (crashed && token === undefined)
        throw new ProtocolError('INVALID_ARGUMENT', "crashed needs the worker's token; an operator omits both")
      if (crashed && keepPlace) throw new ProtocolError('INVALID_ARGUMENT', 'give crashed or keepPlace, not both')
      return execute(context, request, reply, OPERATIONS.workerLeave, {
        ...request.params,
        token,
        keepPlace,
        disposed: crashed,
        crashed,
      })
    },
  )
}

function cordonRoute(app: App, context: Context, cordoned: boolean): void {
  app.route({
    method: cordoned ? 'PUT' : 'DELETE',
    url: '/v1/pools/:name/workers/:worker/cordon',
    config: { op: OP.workerCordon },
    ...(cordoned && { preValidation: defaultToEmptyBody }),
    schema: {
      operationId: cordoned ? 'cordonWorker' : 'uncordonWorker',
      summary: cordoned ? 'Stop new requests to a worker, without moving its tenants' : "End a worker's cordon",
      params: WorkerParams,
      querystring: NoQuery,
      headers: IdempotentHeaders,
      ...(cordoned && { body: Exact({}) }),
      response: responses({ 200: WorkerCordoned }, ['POOL_NOT_FOUND', 'WORKER_NOT_FOUND', ...POOL_WRITE_ERRORS]),
    },
    handler: (request, reply) =>
      execute(context, request, reply, OPERATIONS.workerCordon, { ...request.params, cordoned }),
  })
}

function listRoute(app: App, context: Context): void {
  app.get(
    '/v1/pools/:name/workers',
    {
      config: { op: OP.poolGet },
      schema: {
        operationId: 'listWorkers',
        summary: 'List the workers of a pool in ID order',
        params: NameParams,
        querystring: NoQuery,
        response: responses({ 200: Workers }, ['POOL_NOT_FOUND', 'NO_QUORUM']),
      },
    },
    async (request, reply) => {
      const name = checkName(request.params.name, 'name')
      const workers = await readState(context, request, () => {
        const { state } = context.replica
        if (state.pool(name) === null) throw new ProtocolError('POOL_NOT_FOUND', poolNotFoundDetail(name))
        return state.poolWorkers(name).map((worker) => ({ ...worker, state: stateName(worker.state) }))
      })
      return sendOk(request, reply, { workers })
    },
  )
}
