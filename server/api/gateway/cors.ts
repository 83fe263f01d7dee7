/** What a check does for browsers on other origins: the buckets of CORS preflights, and readable rejections. Pure. */
import type { IncomingMessage } from 'node:http'
import { NO_KEY } from '@leasehold/protocol'
import { GATEWAY_LIMITS as L } from './limits.js'
import { headerValue } from './request-key.js'
import type { Rule } from './rule.js'

type Request = Pick<IncomingMessage, 'method' | 'rawHeaders'>

/**
 * The keys to try in order, until one admits the request. With none, it is admitted without a charge.
 *
 * A preflight never has the key's header. Admitting it opens no way around the limit, because an invented key gets a
 * new bucket too. An address cannot be invented, and some backends serve OPTIONS like GET, so its preflights stay
 * limited. They get two buckets: one would run out together with that of the real requests, and the browser would never
 * send the request that gets the 429. The address's own bucket comes last, because it may have a larger plan.
 */
export function keysToTry(rule: Rule, key: string, request: Request): readonly string[] {
  if (!rule.separatesPreflights || !isPreflight(rule, request)) return [key]
  if (rule.source?.kind === 'address') return [`preflight-1:${key}`, `preflight-2:${key}`, key]
  return key === NO_KEY ? [] : [key]
}

const isPreflight = ({ form }: Rule, { method, rawHeaders }: Request): boolean =>
  (form === 'authz' ? method : headerValue(rawHeaders, 'x-forwarded-method')) === 'OPTIONS' &&
  headerValue(rawHeaders, 'origin') !== '' &&
  headerValue(rawHeaders, 'access-control-request-method') !== ''

/** The headers that let a page read a rejection. It has nothing from the site, so every origin may. */
export function corsHeaders(rawHeaders: readonly string[]): Record<string, string> {
  const origin = headerValue(rawHeaders, 'origin')
  if (origin.length > L.originBytesMax || !/^[!-~]+$/.test(origin)) return {}
  return {
    'Access-Control-Allow-Origin': origin,
    'Access-Control-Allow-Credentials': 'true',
    'Access-Control-Expose-Headers': 'Retry-After, RateLimit, RateLimit-Policy',
  }
}
