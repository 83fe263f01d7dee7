/**
 * A quota in front of routes, in one line: as a hook of fastify, and as middleware of whoever passes on node's own requests (express, connect). A decision may
 * take a moment: who has been answered meanwhile by somebody else, or has gone, is let alone.
 */
import { checkOptions, decide, type Limiter, type RateLimitOptions, type Verdict, written } from './decide.js'
import { mergeHeaders } from './merge-headers.js'

/** What requests of fastify, express and node have in common: what `key`, `cost` and `skip` see, unless they say which request they want. */
export interface RequestLike {
  readonly headers: Readonly<Record<string, string | string[] | undefined>>
  readonly method?: string | undefined
  readonly url?: string | undefined
  /** Not of node's own. */
  readonly ip?: string | undefined
}

/** What of fastify is needed here. */
export interface ReplyLike {
  /** It has been answered. */
  readonly sent?: boolean
  code(status: number): ReplyLike
  header(name: string, value: string): ReplyLike
  getHeader?(name: string): unknown
  send(payload: unknown): unknown
}

/** What of node's ServerResponse is needed here. */
export interface ResponseLike {
  statusCode: number
  readonly headersSent?: boolean
  readonly writableEnded?: boolean
  readonly destroyed?: boolean
  setHeader(name: string, value: string): unknown
  getHeader?(name: string): unknown
  end(body: string): unknown
}

type Next = (error?: Error) => void

/**
 * An onRequest or preHandler hook. What does not pass is answered with a problem document: 429 where the quota is used up or can never admit the cost, 503
 * where nobody can say. An error thrown by `key`, `cost` or `skip`, and a mistake of the program (a missing quota, a key for a quota without keys), go to `done`.
 */
export function rateLimitHook<Request = RequestLike, Reply extends ReplyLike = ReplyLike>(
  limiter: Limiter,
  name: string,
  options: RateLimitOptions<Request> = {},
): <Its extends Request, Own extends Reply>(request: Its, reply: Own, done: Next) => void {
  checkOptions(options)
  return (request, reply, done) => {
    const answered = () => reply.sent === true
    settle(
      () => decide(limiter, name, options, request),
      answered,
      done,
      (verdict) => {
        const { headers, text } = verdict.passes ? { ...verdict, text: '' } : written(verdict, options, request)
        const merged = mergeHeaders(headers, (header) => reply.getHeader?.(header))
        for (const [header, value] of merged) reply.header(header, value)
        if (verdict.passes) done()
        else reply.code(verdict.status).send(text)
      },
    )
  }
}

/** The same as middleware: `(request, response, next)`. A mistake of the program goes to `next`. */
export function rateLimitMiddleware<Request = RequestLike, Response extends ResponseLike = ResponseLike>(
  limiter: Limiter,
  name: string,
  options: RateLimitOptions<Request> = {},
): (request: Request, response: Response, next: Next) => void {
  checkOptions(options)
  return (request, response, next) => {
    const answered = () =>
      response.headersSent === true || response.writableEnded === true || response.destroyed === true
    settle(
      () => decide(limiter, name, options, request),
      answered,
      next,
      (verdict) => {
        const { headers, text } = verdict.passes ? { ...verdict, text: '' } : written(verdict, options, request)
        const merged = mergeHeaders(headers, (header) => response.getHeader?.(header))
        for (const [header, value] of merged) response.setHeader(header, value)
        if (verdict.passes) {
          next()
          return
        }
        response.statusCode = verdict.status
        response.end(text)
      },
    )
  }
}

/** Without a promise where it can be decided at once. */
function settle(
  judge: () => Verdict | Promise<Verdict>,
  answered: () => boolean,
  next: Next,
  settled: (verdict: Verdict) => void,
): void {
  // Frameworks take a falsy error, and express the string 'route', as permission to continue.
  const failed = (error: unknown) =>
    next(typeof error === 'object' && error !== null ? (error as Error) : new Error(String(error), { cause: error }))
  let verdict: Verdict | Promise<Verdict>
  try {
    verdict = judge()
  } catch (error) {
    failed(error)
    return
  }
  const unless =
    <T>(then: (value: T) => void) =>
    (value: T) => {
      if (!answered()) then(value)
    }
  if (verdict instanceof Promise) verdict.then(unless(settled), unless(failed))
  else unless(settled)(verdict)
}
