/** Rate limiting for HTTP routes: a Fastify hook, Express-style middleware, a `Request` adapter, and helpers. */
export { type AddressKeyOptions, addressKey } from './address.js'
export {
  type Headers,
  type Limiter,
  type Problem,
  type RateLimitOptions,
  rateLimitHeaders,
  type WhenForbidden,
  type WhenMissing,
} from './decide.js'
export { type FetchRateLimit, type FetchRateLimitOptions, type HonoContextLike, rateLimitFetch } from './fetch.js'
export { type ReplyLike, type RequestLike, type ResponseLike, rateLimitHook, rateLimitMiddleware } from './hooks.js'
export { type Key, rateLimitKey, type WithoutKey } from './key-and-cost.js'
