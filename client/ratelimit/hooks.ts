/**
 * Rate-limit adapters: a Fastify hook, and middleware for Express, Connect and node:http. A decision can be
 * asynchronous, so neither touches a response that was sent or closed in the meantime. A request that can then no
 * longer reach its handler is refunded.
 */
import { currentContext } from '../util/context.js'
import { comesFrom } from './caller-address.js'
import type { IsGone, Limiter } from './charge.js'
import { decide, type Exchange, endRequest } from './decide.js'
import { warn } from './key-and-cost.js'
import { mergeHeaders } from './merge-headers.js'
import { checkOptions, type RateLimitOptions } from './options.js'
import { chargesOf, isSuccess, type RequestCharges } from './request-charges.js'
import type { Verdict } from './verdict.js'

/** The request type that callbacks such as `key` receive, unless they declare a more specific one. */
export interface RequestLike {
  /** The headers, by lowercase name. */
  readonly headers: Readonly<Record<string, string | string[] | undefined>>
  /** The HTTP method. */
  readonly method?: string | undefined
  /** The path and the query. */
  readonly url?: string | undefined
  /** The client's address. Set by Fastify and Express, but not by node:http. */
  readonly ip?: string | undefined
}

/** The part of Node's `ServerResponse` that shows how a response ends. */
interface ResponseEvents {
  readonly statusCode: number
  /** Whether the headers have been sent. */
  readonly headersSent?: boolean
  /** Whether the connection has been destroyed. */
  readonly destroyed?: boolean
  /** Set on HTTP/2 responses, which have no `destroyed` of their own. */
  readonly stream?: unknown
  /** Listens for the end of the response. */
  once?(event: 'close' | 'finish', listener: () => void): unknown
}

/** The part of a Fastify reply that the hook uses. */
export interface ReplyLike {
  /** Whether the response has already been sent. */
  readonly sent?: boolean
  /** Node's response. Needed for `count`, and to notice a closed connection. */
  readonly raw?: ResponseEvents
  /** Sets the status. */
  code(status: number): ReplyLike
  /** Sets a header. */
  header(name: string, value: string): ReplyLike
  /** Reads a header, so that several limits can merge their `RateLimit` headers. */
  getHeader?(name: string): unknown
  /** Sends the body. */
  send(payload: unknown): unknown
}

/** The part of Node's `ServerResponse` that the middleware uses. */
export interface ResponseLike extends ResponseEvents {
  /** The status. */
  statusCode: number
  /** Whether `end()` has been called. */
  readonly writableEnded?: boolean
  /** Sets a header. */
  setHeader(name: string, value: string): unknown
  /** Reads a header, so that several limits can merge their `RateLimit` headers. */
  getHeader?(name: string): unknown
  /** Sends the body. */
  end(body: string): unknown
}

type Next = (error?: Error) => void

/**
 * Creates a Fastify `onRequest` or `preHandler` hook that charges each request to the quota `name`.
 *
 * A rejected request gets a problem document: 429 if the quota is exhausted or can never admit the cost, 503 if no
 * decision is available. Errors from `key`, `cost` or `skip` go to `done`, as do programming errors such as a missing
 * quota or a key for a quota that is not `perKey`.
 *
 * With `key`, every decision sets the `RateLimit` headers. A 429 also has `Retry-After`, but not if the cost exceeds
 * the burst.
 *
 * @throws `INVALID_ARGUMENT` if an option is unknown or invalid.
 *
 * @example
 * ```ts
 * app.addHook('onRequest', rateLimitHook(client, 'api', { key: (request) => addressKey(request.ip) }))
 * ```
 */
export function rateLimitHook<Request = RequestLike, Reply extends ReplyLike = ReplyLike>(
  limiter: Limiter,
  name: string,
  options: RateLimitOptions<Request, Reply & { readonly statusCode: number }> = {},
): <Its extends Request, Own extends Reply>(request: Its, reply: Own, done: Next) => void {
  checkOptions(options)
  return (request, reply, done) => {
    const isFinished = () => reply.sent === true
    // Fastify runs the handler even if the connection has closed, unless it still has to read the body.
    const isGone = () => isFinished() || (reply.raw !== undefined && isClosed(reply.raw) && hasUnreadBody(request))
    const exchange = exchangeOf(request, reply.raw, isFinished() ? undefined : (reply.raw ?? reply), isGone)
    applyVerdict(
      () => decide(limiter, name, options, request, exchange),
      () => reject(exchange.charges, reply.raw),
      isFinished,
      done,
      (verdict) => {
        const merged = mergeHeaders(verdict.headers, (header) => reply.getHeader?.(header))
        for (const [header, value] of merged) reply.header(header, value)
        if (!verdict.passes) {
          reply.code(verdict.status).send(verdict.text ?? JSON.stringify(verdict.body))
          return
        }
        if (verdict.end !== undefined) {
          const sent = reply as typeof reply & { readonly statusCode: number }
          onceEnded(reply.raw, (status) => endRequest(verdict, options, request, status ? [status, sent] : undefined))
        }
        done()
      },
    )
  }
}

/**
 * Creates `(request, response, next)` middleware that charges each request to the quota `name`. It responds like
 * {@link rateLimitHook}, and passes errors to `next`.
 *
 * @throws `INVALID_ARGUMENT` if an option is unknown or invalid.
 *
 * @example
 * ```ts
 * app.use(rateLimitMiddleware(client, 'api', { key: (request) => request.headers['x-customer'] }))
 * ```
 */
export function rateLimitMiddleware<Request = RequestLike, Response extends ResponseLike = ResponseLike>(
  limiter: Limiter,
  name: string,
  options: RateLimitOptions<Request, Response> = {},
): (request: Request, response: Response, next: Next) => void {
  checkOptions(options)
  return (request, response, next) => {
    const isSent = () => response.headersSent === true || response.writableEnded === true
    const isFinished = () => isSent() || response.destroyed === true
    const exchange = exchangeOf(request, response, isSent() ? undefined : response, isFinished)
    applyVerdict(
      () => decide(limiter, name, options, request, exchange),
      () => reject(exchange.charges, response),
      isFinished,
      next,
      (verdict) => {
        const merged = mergeHeaders(verdict.headers, (header) => response.getHeader?.(header))
        for (const [header, value] of merged) response.setHeader(header, value)
        if (verdict.passes) {
          if (verdict.end !== undefined)
            onceEnded(response, (status) =>
              endRequest(verdict, options, request, status ? [status, response] : undefined),
            )
          next()
          return
        }
        response.statusCode = verdict.status
        response.end(verdict.text ?? JSON.stringify(verdict.body))
      },
    )
  }
}

/** `identity` is undefined if the response was sent before this limit ran. The earlier charges then stay billed. */
const exchangeOf = (
  request: unknown,
  response: ResponseEvents | undefined,
  identity: unknown,
  isGone: IsGone,
): Exchange => ({
  charges: chargesOf(identity),
  isCaller: (address) => comesFrom(request, address),
  disconnected: () => disconnectSignal(response),
  isGone,
})

const isClosed = ({ destroyed, stream }: ResponseEvents): boolean =>
  destroyed ?? (stream as { readonly destroyed?: boolean } | undefined)?.destroyed === true

function hasUnreadBody(request: unknown): boolean {
  const { body, headers } = request as Partial<RequestLike> & { readonly body?: unknown }
  return body === undefined && (Number(headers?.['content-length']) > 0 || headers?.['transfer-encoding'] !== undefined)
}

function disconnectSignal(response: ResponseEvents | undefined): AbortSignal {
  const controller = new AbortController()
  if (response !== undefined && isClosed(response)) controller.abort()
  else response?.once?.('close', () => controller.abort())
  return controller.signal
}

/** Calls `then` once: with the status when the whole response has been sent, or without if its connection closes. */
function onceEnded(response: ResponseEvents | undefined, then: (status?: number) => void): void {
  // Another request can end this response, as in a long poll or on a pipelined connection.
  const context = currentContext()
  let ended = false
  const end = (status?: number) => {
    if (!ended) context.runInAsyncScope(() => then(status))
    ended = true
  }
  if (response?.once === undefined) warn('count', "has no effect: it needs Node's response, to see how a request ends")
  if (response?.once === undefined || isClosed(response)) end()
  response?.once?.('close', () => end())
  response?.once?.('finish', () => {
    // HTTP/2 also emits `finish` for an aborted stream, whose status may still be the default 200.
    const aborted = (response.stream as { readonly aborted?: boolean } | undefined)?.aborted === true
    end(aborted ? undefined : response.statusCode)
  })
}

/** Refunds the earlier charges, unless the application serves the request anyway, as an error handler may. */
function reject(charges: RequestCharges, response: ResponseEvents | undefined): void {
  if (charges.isEmpty) return
  const answered = charges.awaitAnswer()
  charges.reject()
  const judge = () => answered(response?.headersSent && isSuccess(response.statusCode) ? 'success' : 'failure')
  if (response?.once === undefined || response.headersSent) judge()
  else onceEnded(response, judge)
}

/** Gets a verdict and applies it unless the response is finished. Creates no promise for a synchronous verdict. */
function applyVerdict(
  getVerdict: () => Verdict | Promise<Verdict>,
  rejected: () => void,
  isFinished: () => boolean,
  next: Next,
  apply: (verdict: Verdict) => void,
): void {
  // Frameworks take a falsy error, and express the string 'route', as permission to continue.
  const failed = (error: unknown) =>
    next(typeof error === 'object' && error !== null ? (error as Error) : new Error(String(error), { cause: error }))
  let verdict: Verdict | Promise<Verdict>
  try {
    verdict = getVerdict()
  } catch (error) {
    rejected()
    failed(error)
    return
  }
  const decided = (verdict: Verdict) => {
    const hasFinished = isFinished()
    if (hasFinished || !verdict.passes) rejected()
    if (!hasFinished) apply(verdict)
    else if (verdict.passes) verdict.end?.('everything')
  }
  const threw = (error: unknown) => {
    rejected()
    if (!isFinished()) failed(error)
  }
  if (verdict instanceof Promise) verdict.then(decided, threw)
  else decided(verdict)
}
