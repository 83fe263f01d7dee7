/**
 * One HTTP request as a unit of work: who asks, for what, how it went and where its time went. Filled in on the way,
 * told once, when the answer has left or its reader has.
 */
import { CLASS, checkName, classOf, ERRORS, type ErrorCode, OK, type Op, ProtocolError } from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import {
  type AuthContext,
  opName,
  outcomeOf,
  REJECTION_CAUSES,
  REJECTION_DETAILS,
  reasonOf,
} from '../../intake/index.js'
import type { Context } from '../context.js'
import { acceptedMedium, type Medium, sendBody } from '../request/content-negotiation.js'
import {
  DEFAULT_LOAD_SHEDDING,
  type LoadSheddingHeaders,
  parseLoadSheddingHeaders,
} from '../request/load-shedding-headers.js'
import { problem } from '../request/problem.js'
import { createTraceparent, parseTraceparent, type Trace } from './traceparent.js'

/** What a client may ask for, and what only people and their tools ask: the view of the cluster, of keys and roles. */
export type RouteOp = Op | 'cluster' | 'access'

declare module 'fastify' {
  interface FastifyRequest {
    span: RequestSpan
  }
  interface FastifyContextConfig {
    /** What the route does; routes without one are not units of work (health, metrics, documents). */
    op?: RouteOp
    /** The route answers in a form of its own, whatever is accepted. */
    ignoresAccept?: boolean
  }
}

export class RequestSpan {
  op: RouteOp | null = null
  principal = ''
  trace: Trace | null = null
  medium: Medium = 'json'
  /** A health probe whose `Host` is not an allowed name: it may come from a web page. */
  foreignHost = false
  loadShedding: LoadSheddingHeaders = DEFAULT_LOAD_SHEDDING
  readonly startMs: number
  /** Requests that were in flight when it came, and how long changes had to wait for others then. */
  readonly depth: number
  readonly queueMs: number
  /** When the request had been read and checked; 0: never. */
  readMs = 0
  /** When the replica had answered; 0: never. */
  answeredMs = 0
  /** Stood in a queue: its time says nothing of the service. */
  waited = false
  /** Its connection ended before its answer had left. */
  disconnected = false
  /** Nothing is told twice. */
  finished = false
  code: number = OK
  fields: readonly unknown[] = []
  #pass: AuthContext | null = null

  constructor(startMs: number, depth: number, queueMs: number) {
    this.startMs = startMs
    this.depth = depth
    this.queueMs = queueMs
  }

  /** It is known who asks. */
  setAuth(auth: AuthContext): void {
    this.#pass = auth
    this.principal = auth.principal
  }

  /** Throws on a route that is answered to anybody. */
  get auth(): AuthContext {
    if (this.#pass === null) throw new Error('nobody was admitted')
    return this.#pass
  }

  /** Notes how the request went. */
  setOutcome(code: number, fields: readonly unknown[]): void {
    this.code = code
    this.fields = fields
  }
}

/** What the headers say, before anything is read. Throws ProtocolError INVALID_ARGUMENT, NOT_ACCEPTABLE. */
export function readRequestHeaders(request: FastifyRequest): void {
  const { span } = request
  const { ignoresAccept } = request.routeOptions.config
  span.trace = parseTraceparent(request.raw)
  const medium = acceptedMedium(request.headers.accept)
  span.medium = medium ?? 'json'
  if (medium === null && ignoresAccept !== true) throw new ProtocolError('NOT_ACCEPTABLE', ERRORS.NOT_ACCEPTABLE.help)
  span.principal = principalOf(request)
  span.loadShedding = parseLoadSheddingHeaders(request.headers)
}

/** Turns a request away before its body is read, where it would be anyway. Throws ProtocolError OVERLOADED. */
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

/** The client's name where it gives one, else its address (without the zone of a link-local one). */
function principalOf(request: FastifyRequest): string {
  const clientName = request.headers['leasehold-client']
  if (clientName !== undefined) return checkName(clientName, 'Leasehold-Client')
  return request.ip.replace(/%.*$/, '')
}

/** Answers with a problem document, and notes it. */
export function sendProblem(
  request: FastifyRequest,
  reply: FastifyReply,
  code: ErrorCode,
  detail: string,
  extra: Readonly<Record<string, unknown>> = {},
  retryAfterMs = 0,
): FastifyReply {
  const { span } = request
  if (span.code === OK) span.setOutcome(ERRORS[code].wire, [detail, retryAfterMs])
  const body = problem(code, detail, { requestId: request.id, ...extra }, retryAfterMs)
  if (code === 'UNAUTHENTICATED') reply.header('www-authenticate', 'Bearer realm="leasehold"')
  if (retryAfterMs > 0) reply.header('retry-after', Math.ceil(retryAfterMs / 1_000))
  sendBody(reply, span.medium, body.status, body, true)
  return reply
}

/** Tells of the request, once. */
export function finishSpan(context: Context, request: FastifyRequest, status: number): void {
  const { span } = request
  const { requestLog: journal, telemetry } = context.intake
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
  const total = context.clock.monotonicMs() - span.startMs
  if (!journal.shouldLog(outcome, span.waited ? 0 : total, reason)) return
  journal.emit({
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
