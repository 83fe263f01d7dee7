/** Quotas in front of HTTP routes: a hook, a middleware, and the headers for those who answer by themselves. */
export { type AddressKeyOptions, addressKey } from './address.js'
export {
  type Headers,
  type Limiter,
  type Problem,
  type RateLimitOptions,
  rateLimitHeaders,
  type WhenMissing,
} from './decide.js'
export { type ReplyLike, type RequestLike, type ResponseLike, rateLimitHook, rateLimitMiddleware } from './hooks.js'
export type { Key, WithoutKey } from './key-and-cost.js'
