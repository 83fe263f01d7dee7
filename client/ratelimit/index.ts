/** Rate limiting for HTTP routes: a Fastify hook, Express-style middleware, a `Request` adapter, and helpers. */
export { type AddressKeyOptions, addressKey } from './address.js'
export type { Limiter } from './charge.js'
export { type FetchRateLimit, type FetchRateLimitOptions, type HonoContextLike, rateLimitFetch } from './fetch.js'
export { type ReplyLike, type RequestLike, type ResponseLike, rateLimitHook, rateLimitMiddleware } from './hooks.js'
export { type Key, rateLimitKey, type WithoutKey } from './key-and-cost.js'
export type { RateLimitOptions, WhenForbidden, WhenMissing } from './options.js'
export { type Headers, type Problem, rateLimitHeaders } from './verdict.js'
