/**
 * Per-request record of the principal, operation, outcome and stage timings. It is filled in while the request is
 * handled, and reported once, when the response has been sent or the client has disconnected.
 */
import {
  CLASS,
  checkName,
  classOf,
  ERRORS,
  type ErrorCode,
  FAILURE,
  OK,
  type Op,
  opName,
  ProtocolError,
} from '@leasehold/protocol'
import type { FastifyContextConfig, FastifyReply, FastifyRequest } from 'fastify'
import { type AuthContext, outcomeOf, REJECTION_CAUSES, REJECTION_DETAILS, reasonOf } from '../../intake/index.js'
import type { Context } from '../context.js'
import { acceptedMedium, type Medium, sendBody } from '../request/content-negotiation.js'
import {
  DEFAULT_LOAD_SHEDDING,
  type LoadSheddingHeaders,
  parseLoadSheddingHeaders,
} from '../request/load-shedding-headers.js'
import { type ProblemExtra, problem } from '../request/problem.js'
import { createTraceparent, parseTraceparent, type Trace } from './traceparent.js'

/** A protocol operation, or one of the two HTTP-only reads: the cluster status, and keys and roles. */
export type RouteOp = Op | 'cluster' | 'access'

declare module 'fastify' {
  interface FastifyRequest {
    span: RequestSpan
  }
  interface FastifyContextConfig {
    /** The operation for metrics and logs. Routes without one, such as /healthz, are counted only if they fail. */
    op?: RouteOp
    /** The route has a fixed response format, so no Accept header is rejected. */
    ignoresAccept?: boolean
  }
}

export class RequestSpan {
  /** The route's config. `request.routeOptions` builds a new object on every read. */
  readonly config: FastifyContextConfig
  op: RouteOp | null = null
  principal = ''
  trace: Trace | null = null
  medium: Medium = 'json'
  /** A health probe whose `Host` is not an allowed name: it may come from a web page. */
  foreignHost = false
  loadShedding: LoadSheddingHeaders = DEFAULT_LOAD_SHEDDING
  readonly startMs: number
  /** Requests in flight when this one arrived. */
  readonly depth: number
  /** The queueing delay of writes when this request arrived. */
  readonly queueMs: number
  /** When the request had been read and validated, or 0 if it never was. */
  readMs = 0
  /** When the result arrived, or 0 if it never did. */
  answeredMs = 0
  /** It waited in a queue or streamed events, so its duration does not measure the service's latency. */
  waited = false
  /** The connection closed before the response was sent. */
  disconnected = false
  /** It has been reported to metrics and the log. */
  finished = false
  code: number = OK
  fields: readonly unknown[] = []
  #auth: AuthContext | null = null

  constructor(config: FastifyContextConfig, startMs: number, depth: number, queueMs: number) {
    this.config = config
    this.startMs = startMs
    this.depth = depth
    this.queueMs = queueMs
  }

  setAuth(auth: AuthContext): void {
    this.#auth = auth
    this.principal = auth.principal
  }

  /** Throws if the request has not been authenticated, as on an anonymous route. */
  get auth(): AuthContext {
    if (this.#auth === null) throw new Error('the request has not been authenticated')
    return this.#auth
  }

  setOutcome(code: number, fields: readonly unknown[]): void {
    this.code = code
    this.fields = fields
  }
}

/** Fills the span from the headers, before the body is read. Throws ProtocolError INVALID_ARGUMENT, NOT_ACCEPTABLE. */
export function readRequestHeaders(request: FastifyRequest): void {
  const { span } = request
  const { ignoresAccept } = span.config
  span.trace = parseTraceparent(request.raw)
  const medium = acceptedMedium(request.headers.accept)
  span.medium = medium ?? 'json'
  if (medium === null && ignoresAccept !== true) throw new ProtocolError('NOT_ACCEPTABLE', ERRORS.NOT_ACCEPTABLE.help)
  span.principal = principalOf(request)
  span.loadShedding = parseLoadSheddingHeaders(request.headers)
}

/** Sheds a request before its body is read if the concurrency limiter would reject it anyway. Throws OVERLOADED. */
export function shedEarly({ intake, limits }: Context, { span }: FastifyRequest): void {
  const { op, principal, loadShedding } = span
  if (typeof op !== 'number') return
  const cause = intake.limiter.precheck(
    op,
    loadShedding.attempt,
    loadShedding.criticality,
    principal,
    loadShedding.remainingMs ?? limits.deadlineMs,
  )
  if (cause === null) return
  intake.requestLog.countRejected(op, loadShedding.attempt, REJECTION_CAUSES[cause], span)
  throw new ProtocolError('OVERLOADED', REJECTION_DETAILS[cause])
}

/** The Leasehold-Client header, or else the client's IP address without an IPv6 zone. */
function principalOf(request: FastifyRequest): string {
  const clientName = request.headers['leasehold-client']
  if (clientName !== undefined) return checkName(clientName, 'Leasehold-Client')
  return request.ip.replace(/%.*$/, '')
}

/** Responds with a problem document, and records it as the outcome unless an error is already recorded. */
export function sendProblem(
  request: FastifyRequest,
  reply: FastifyReply,
  code: ErrorCode,
  detail: string,
  extra: ProblemExtra = {},
  retryAfterMs = 0,
): FastifyReply {
  const { span } = request
  if (span.code === OK) span.setOutcome(ERRORS[code].wire, FAILURE.encode({ detail, retryAfterMs }))
  const body = problem(code, detail, { requestId: request.id, ...extra }, retryAfterMs)
  if (code === 'UNAUTHENTICATED') reply.header('www-authenticate', 'Bearer realm="leasehold"')
  if (retryAfterMs > 0) reply.header('retry-after', Math.ceil(retryAfterMs / 1_000))
  sendBody(reply, span.medium, body.status, body, true)
  return reply
}

/** Reports the request to metrics and the request log. Later calls do nothing. */
export function finishSpan(context: Context, request: FastifyRequest, status: number): void {
  const { span } = request
  const { requestLog, telemetry } = context.intake
  if (span.finished) return
  span.finished = true
  const op = span.op === null ? 'none' : typeof span.op === 'string' ? span.op : opName(span.op)
  if (span.op === null) {
    if (span.code === OK) return
    telemetry.received(1)
  }
  const outcome = span.disconnected ? 'gone' : outcomeOf(span.code)
  const reason = span.disconnected ? '' : reasonOf(span.code, span.fields)
  telemetry.request(op, outcome, reason)
  const isPoll = request.method === 'GET' && request.headers['leasehold-client'] === 'console'
  if (span.op !== null && !isPoll) requestLog.activity.count(outcome, reason)
  // A tab that shows a free lease would otherwise log a 404 on every poll.
  if (isPoll && status === 404) return
  if (reason === 'STILL_WAITING') return
  const total = context.clock.monotonicMs() - span.startMs
  if (!requestLog.shouldLog(outcome, span.waited ? 0 : total, reason)) return
  requestLog.emit({
    op,
    class: typeof span.op === 'number' ? classOf(span.op, span.loadShedding.attempt) : CLASS.read,
    outcome,
    reason,
    principal: span.principal,
    request: request.id,
    ...(span.trace !== null && { traceparent: createTraceparent(span.trace, context.random) }),
    status,
    ms: stageTimes(span, total),
    depth: span.depth,
    queueMs: roundMs(span.queueMs),
  })
}

function stageTimes(span: RequestSpan, total: number): Record<string, number> & { total: number } {
  const ms: Record<string, number> & { total: number } = { total: roundMs(total) }
  if (span.readMs > 0) ms.read = roundMs(span.readMs - span.startMs)
  if (span.readMs > 0 && span.answeredMs > 0) ms.answer = roundMs(span.answeredMs - span.readMs)
  return ms
}

const roundMs = (ms: number): number => Math.round(ms * 1_000) / 1_000
