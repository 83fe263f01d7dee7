/** The rate-limit adapter for handlers that take a `Request` and return a `Response`, as in Next.js and Hono. */
import { checkOptionNames } from '../util/unknown-options.js'
import { comesFrom } from './caller-address.js'
import type { Limiter } from './charge.js'
import { decide, endRequest } from './decide.js'
import { type Awaitable, type Key, warn } from './key-and-cost.js'
import { mergeHeaders } from './merge-headers.js'
import { checkOptions, OPTIONS, type RateLimitOptions } from './options.js'
import { type Answer, type Charge, chargesOf, isSuccess, type RequestCharges, WrappedCall } from './request-charges.js'
import type { Headers, Problem, Verdict } from './verdict.js'

// biome-ignore lint/suspicious/noExplicitAny: each framework has its own context, which a callback need not declare
type AnyContext = any
// biome-ignore lint/suspicious/noConfusingVoidType: Next.js middleware may return any of these
type MaybeResponse = Response | null | undefined | void
type Callback<In, Context, Result> = (request: In, context: Context) => Awaitable<Result>

/**
 * Options of {@link rateLimitFetch}: those of {@link RateLimitOptions}, whose callbacks also receive a context. It is
 * the handler's second argument, or Hono's `c`.
 */
export interface FetchRateLimitOptions<In = Request, Context = AnyContext>
  extends Omit<RateLimitOptions<In>, 'key' | 'plan' | 'cost' | 'skip' | 'count' | 'body'> {
  /** As in {@link RateLimitOptions.key}. A function also receives the context. */
  readonly key?: Callback<In, Context, Key> | undefined
  /** As in {@link RateLimitOptions.plan}. A function also receives the context. */
  readonly plan?: Callback<In, Context, string | undefined> | undefined
  /** As in {@link RateLimitOptions.cost}. A function also receives the context. */
  readonly cost?: number | Callback<In, Context, number> | undefined
  /** As in {@link RateLimitOptions.skip}. A function also receives the context. */
  readonly skip?: Callback<In, Context, boolean> | undefined
  /** As in {@link RateLimitOptions.count}. A function also receives the context. */
  readonly count?:
    | readonly number[]
    | ((response: Response, request: In, context: Context) => Awaitable<boolean>)
    | undefined
  /** As in {@link RateLimitOptions.body}. A function also receives the context. */
  readonly body?: object | string | ((problem: Problem, request: In, context: Context) => object | string) | undefined
}

/** The part of a Hono context that the middleware uses. */
export interface HonoContextLike {
  /** Hono's request. */
  readonly req: {
    /** The standard request. */
    readonly raw: Request
  }
  /** The response, once the handler has run. */
  readonly res: Response
  /** Sets a header of the response. */
  header(name: string, value: string): void
}

/** A rate limit for `Request`/`Response` handlers, as returned by {@link rateLimitFetch}. */
export interface FetchRateLimit<In = Request, Context = AnyContext> {
  /**
   * Wraps a handler. All of its arguments are passed on, and so is an empty result. Overlapping calls are charged
   * separately, unless one is nested in the other.
   */
  <Its extends In = In, Rest extends AnyContext[] = [], Result extends MaybeResponse = Response>(
    handler: (request: Its, ...rest: Rest) => Awaitable<Result>,
  ): (request: Its, ...rest: Rest) => Promise<Response | Exclude<Result, Response>>
  /** The same limit as Hono middleware. */
  readonly hono: (context: HonoContextLike & Context, next: () => Promise<void>) => Promise<Response | undefined>
}

type Spread = (...args: unknown[]) => unknown
type Call = readonly [request: Request, context: AnyContext]

/**
 * Creates a rate limit that charges each request to the quota `name`. It responds like `rateLimitHook`, and throws the
 * errors that the hook passes to Fastify. A request whose `signal` aborts during its `wait` gets status 499.
 *
 * @throws `INVALID_ARGUMENT` if an option is unknown or invalid.
 *
 * @example
 * ```ts
 * const limit = rateLimitFetch(client, 'api', { key: (request) => request.headers.get('x-customer') })
 * export const GET = limit(async (request) => Response.json({ url: request.url })) // Next.js
 * app.use(limit.hono) // Hono
 * ```
 */
export function rateLimitFetch<In extends Request = Request, Context = AnyContext>(
  limiter: Limiter,
  name: string,
  options: FetchRateLimitOptions<In, Context> = {},
): FetchRateLimit<In, Context> {
  checkOptionNames<object>('a rate limit', options, OPTIONS)
  const bound = spreadingCalls(options)
  checkOptions(bound)

  /** Runs the handler if the request passes. Returns the response, and the headers that are still to be set on it. */
  const run = async (call: Call, charges: RequestCharges, handler: () => Awaitable<MaybeResponse>) => {
    const { signal } = call[0]
    const isOutermost = charges.isEmpty
    let verdict: Verdict | undefined
    let answered: ((answer: Answer) => void) | undefined
    const onCharge = (charge: Charge): void => {
      answered = charge.awaitAnswer()
    }
    try {
      const isCaller = (address: string) => comesFrom(call[0], address) || comesFrom(call[1]?.env?.incoming, address)
      verdict = await decide(limiter, name, bound, call, { charges, isCaller, disconnected: () => signal, onCharge })
    } finally {
      if (!verdict?.passes) charges.reject()
    }
    if (!verdict.passes) {
      const { headers, text = JSON.stringify(verdict.body) } = verdict
      return { passed: false, response: new Response(text, { status: verdict.status, headers }), headers: [] }
    }
    let sent: [status: number, response: Response] | undefined
    let answer: Answer = 'failure'
    try {
      const response = await handler()
      if (!response) answer = 'none'
      else if (isSuccess(response.status)) answer = 'success'
      if (!response && verdict.end) warn('count', 'has no effect if the handler returns no response')
      // Some frameworks let a handler return nothing. A status below 200 is an upgrade or a network error.
      if (!response || !(response.status >= 200)) return { passed: true, response, headers: [] }
      if (!signal.aborted) sent = [response.status, response]
      return { passed: true, response, headers: headersFor(response, verdict.headers) }
    } catch (error) {
      if (!signal.aborted && isUnexpected(error)) sent = [500, new Response(null, { status: 500 })]
      throw error
    } finally {
      answered?.(answer)
      // A caller in the same process may send one `Request` object many times.
      if (isOutermost && answer !== 'none') charges.clear()
      await endRequest(verdict, bound, call, sent)
    }
  }

  const wrap =
    (handler: (request: In, ...rest: unknown[]) => Awaitable<MaybeResponse>) =>
    async (request: In, ...rest: unknown[]) => {
      const call = new WrappedCall()
      const { response, headers } = await run([request, rest[0]], chargesOf(request).seenBy(call), () =>
        call.enter(() => handler(request, ...rest)),
      ).finally(() => call.end())
      if (!response || headers.length === 0) return response
      // The original's headers may be immutable, or shared between requests. The body is passed on unread.
      const copy = new Response(response.body, response)
      for (const [header, value] of headers) copy.headers.set(header, value)
      return copy
    }

  const hono = async (context: HonoContextLike, next: () => Promise<void>) => {
    const { raw } = context.req
    // Middleware such as Hono's `bodyLimit` replaces the request, but not the context.
    const { passed, response, headers } = await run([raw, context], chargesOf(context, raw), () =>
      next().then(() => context.res),
    )
    if (!passed) return withHeadersOf(context, response as Response)
    for (const [header, value] of headers) context.header(header, value)
    return undefined
  }

  return Object.assign(wrap, { hono }) as FetchRateLimit<In, Context>
}

/**
 * Gives a rejection the headers that earlier Hono middleware set. Hono copies those of `context.res`, once that has
 * been read, over the headers of a returned response, so one that both have is replaced there. An earlier Cache-Control
 * was meant for the route's own response.
 */
function withHeadersOf(context: HonoContextLike, rejection: Response): Response {
  const earlier = context.res?.headers
  const own = { ...Object.fromEntries(rejection.headers), 'cache-control': 'no-store' }
  for (const [header, value] of mergeHeaders(own, (name) => earlier?.get(name)))
    if (earlier?.get(header) && header !== 'content-type') context.header(header, value)
  return rejection
}

/**
 * Whether a framework would respond to a thrown value with 500. Others ask for a response that is unknown here, and so
 * always count: a `Response`, an error with a status, or Next.js's `redirect()` and `unauthorized()`, which set `digest`.
 */
const isUnexpected = (error: unknown): boolean =>
  // `instanceof` misses errors from another VM context.
  (error instanceof Error || Error.isError(error)) &&
  !['status', 'statusCode', 'digest'].some((property) => property in error)

/** Adapts the callbacks to the shared decision code, which passes one request value as their last argument. */
function spreadingCalls(options: object): RateLimitOptions<Call, Response> {
  const bound: Record<string, unknown> = {}
  for (const name in OPTIONS) {
    const option: unknown = Reflect.get(options, name)
    const spreading = (...args: unknown[]) =>
      (option as Spread).call(options, ...args.slice(0, -1), ...(args.at(-1) as Call))
    bound[name] = typeof option === 'function' ? spreading : option
  }
  return bound
}

/** Merges in the headers of any limiter inside the handler. That one decided later, so its items come last. */
function headersFor(response: Response, own: Headers): [name: string, value: string][] {
  if (own.ratelimit === undefined) return []
  const inner: Record<string, string> = {}
  for (const name of ['ratelimit', 'ratelimit-policy', 'retry-after']) {
    const value = response.headers.get(name)
    // Retry-After may also be a date, which is left as it is.
    if (value !== null && (name !== 'retry-after' || /^\d+$/.test(value))) inner[name] = value
  }
  return [...Object.entries(own), ...mergeHeaders(inner, (name) => own[name])]
}
