/**
 * Submits an HTTP write through admission control and turns the result into a response. Success is never reported
 * before the replica has replied.
 */
import {
  type ClientCommand,
  checkIdempotencyKey,
  ERRORS,
  errorOfWire,
  type GrantedFields,
  type HeldFields,
  LIMITS,
  type LostFields,
  OFFERED,
  type OfferedFields,
  OK,
  OP,
  ProtocolError,
  type QuotaChangedFields,
  type QuotaSpec,
  type ReleasedFields,
  type RequestToken,
  type RevokedFields,
  type SuspendedFields,
  type TransferredFields,
} from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import type { Context } from '../context.js'
import { sendProblem } from '../observability/request-span.js'
import { checkClusterId } from '../request/cluster-id.js'
import { sendBody } from '../request/content-negotiation.js'
import { parseInteger } from '../request/load-shedding-headers.js'
import { etagOf } from '../request/preconditions.js'
import type { CommandResult, Operation, Requester } from './pending-requests.js'
import { poolResultBody } from './pool-responses.js'

/** The request token for the Idempotency-Key header, or null without one. Throws ProtocolError INVALID_ARGUMENT. */
export function parseRequestToken(context: Context, request: FastifyRequest): RequestToken | null {
  const header = request.headers['idempotency-key']
  if (header === undefined) return null
  const knownMs = context.replica.status.clusterMs
  return { scope: `p:${request.span.principal}`, key: checkIdempotencyKey(header), lowest: 0, knownMs }
}

/** The Leasehold-Poll-Ms header of an acquire, or null without one. Throws ProtocolError INVALID_ARGUMENT. */
function parsePollMs({ headers }: FastifyRequest): number | null {
  const header = headers['leasehold-poll-ms']
  if (header === undefined) return null
  if (headers['idempotency-key'] !== undefined) return parseInteger(header, 'Leasehold-Poll-Ms', 1, LIMITS.waitMsMax)
  throw new ProtocolError('INVALID_ARGUMENT', 'Leasehold-Poll-Ms: also send an Idempotency-Key, to keep your place')
}

/** Submits an operation, and records its timing and outcome in the span. Resolves to null if the client disconnects. */
export async function dispatch(context: Context, request: FastifyRequest, operation: Operation) {
  const { span } = request
  span.readMs = context.clock.monotonicMs()
  const pollMs = operation.op === OP.acquire ? parsePollMs(request) : null
  const result = await context.pending.submit(operation, requesterOf(request), pollMs)
  span.answeredMs = context.clock.monotonicMs()
  if (result === null) return null
  span.waited = result.waited
  span.setOutcome(result.code, result.fields)
  return result
}

/** Responds to a failed result whose fields are the usual detail and retry delay. */
export function sendFailure(request: FastifyRequest, reply: FastifyReply, result: CommandResult): FastifyReply {
  const [detail, retryAfterMs] = result.fields as readonly [string, number]
  return sendProblem(request, reply, errorOfWire(result.code), detail, {}, retryAfterMs)
}

/** Submits a validated command and responds with its result. */
export async function submitCommand(
  context: Context,
  request: FastifyRequest,
  reply: FastifyReply,
  command: ClientCommand,
): Promise<FastifyReply> {
  checkClusterId(context, request)
  const result = await dispatch(context, request, command)
  if (result === null) return reply.hijack()
  const { code, fields } = result
  if (code === OK || code === OFFERED) {
    if (command.op === OP.quotaSet || command.op === OP.poolSet)
      reply.header('etag', etagOf((fields as QuotaChangedFields)[0]))
    sendBody(reply, request.span.medium, code === OK ? 200 : 202, resultBody(context, command, code, fields))
    return reply
  }
  const error = errorOfWire(code)
  if (error === 'LEASE_HELD') {
    const [holder, remainingMs, meta, replayed] = fields as HeldFields
    return sendProblem(request, reply, error, heldDetail(command, holder), { holder, remainingMs, meta, replayed })
  }
  if (error === 'LEASE_LOST') {
    const [token, reason] = fields as LostFields
    const help =
      command.op === OP.workerCheckIn ? 'See the reason field. Join again, without a token.' : ERRORS[error].help
    return sendProblem(request, reply, error, help, { token, reason })
  }
  return sendFailure(request, reply, result)
}

export function requesterOf(request: FastifyRequest): Requester {
  const { socket } = request.raw
  return {
    auth: request.span.auth,
    bytes: Number(request.headers['content-length'] ?? 0),
    loadShedding: request.span.loadShedding,
    onDisconnect: (listener) => {
      // Every pipelined request listens on the same socket. Admission control bounds their number.
      socket.setMaxListeners(0)
      socket.once('close', listener)
      // The socket may have closed during authentication.
      if (socket.closed) queueMicrotask(listener)
      return () => socket.off('close', listener)
    },
  }
}

function heldDetail(command: ClientCommand, holder: string): string {
  if (command.op === OP.workerJoin)
    return `worker ${command.worker} is held by ${holder}: check in with its fencing token, or join under another id`
  if (command.op !== OP.acquire || command.slots === undefined) return `held by ${holder}`
  return `all slots are taken, a holder's slots is smaller, or a waiter is ahead; one slot is held by ${holder}`
}

function resultBody(context: Context, command: ClientCommand, code: number, fields: readonly unknown[]): object {
  switch (command.op) {
    case OP.acquire:
      if (code === OFFERED) {
        const [token, claimWithinMs, ttlMs, replayed, slot = 0, slots = 1] = fields as OfferedFields
        const { name, holder } = command
        const { clusterId, clusterMs } = context.replica.status
        return { name, holder, offered: true, token, slot, slots, ttlMs, claimWithinMs, replayed, clusterId, clusterMs }
      }
      return grantBody(context, command.name, fields as GrantedFields)
    case OP.renew:
      return grantBody(context, command.name, fields as GrantedFields)
    case OP.release:
      return { released: true, replayed: (fields as ReleasedFields)[0] }
    case OP.transfer:
      return { released: true, offered: true, replayed: (fields as TransferredFields)[0] }
    case OP.revoke: {
      const [token, replayed] = fields as RevokedFields
      return { revoked: true, token, replayed }
    }
    case OP.quotaSet: {
      const [version, replayed] = fields as QuotaChangedFields
      return { name: command.name, version, ...specBody(command.spec), replayed }
    }
    case OP.quotaDelete: {
      const [version, replayed] = fields as QuotaChangedFields
      return { deleted: true, version, replayed }
    }
    case OP.keyPlanSet: {
      const { key, plan } = command
      return { key, plan, replayed: (fields as QuotaChangedFields)[1] }
    }
    case OP.quotaPause: {
      const [pausedMs, replayed] = fields as SuspendedFields
      return { name: command.name, pausedMs, replayed }
    }
    case OP.keyBlock: {
      const [blockedMs, replayed] = fields as SuspendedFields
      return { key: command.key, blockedMs, replayed }
    }
    case OP.cancelWait:
      return { canceled: true }
    case OP.accessChange:
    case OP.backupRecord:
      return {}
    default:
      return poolResultBody(command, fields)
  }
}

function grantBody({ replica }: Context, name: string, fields: GrantedFields): object {
  const [token, ttlMs, remainingMs, replayed, holder, clusterMs, slot = 0, slots = 1] = fields
  const { clusterId } = replica.status
  return { name, holder, token, slot, slots, ttlMs, remainingMs, replayed, clusterId, clusterMs }
}

/** A quota spec as JSON, in a fixed field order. Empty `plans` is omitted because older members reject the field. */
export function specBody(spec: QuotaSpec): object {
  const { bandwidths, parent, weight, guaranteedPercent, borrow, initial, perKey, shadow, whenUnavailable, keys } = spec
  const body = { bandwidths, parent, weight, guaranteedPercent, borrow, initial, perKey, shadow, whenUnavailable, keys }
  return Object.keys(spec.plans).length > 0 ? { ...body, plans: spec.plans } : body
}
