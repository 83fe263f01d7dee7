/**
 * Blocks requests that a browser sends on behalf of foreign web pages. The `Origin` header reveals a cross-origin page.
 * After DNS rebinding the page is same-origin, but then its host name appears in `Host`.
 */
import { ProtocolError } from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'

export interface OriginRules {
  /** Lowercase host names from --allowed-hosts. They are accepted in `Host` and in `Origin`. */
  readonly allowed: readonly string[]
  /** The member's own host names. They are accepted in `Host` only: a page on another port is still foreign. */
  readonly own: readonly string[]
  /** Whether to check `Host` while authentication is disabled. */
  readonly checksHost: boolean
  /** Whether to check `Origin` on every route while authentication is disabled. WebSockets are always checked. */
  readonly checksOrigin: boolean
}

export const LOOPBACK_RULES: OriginRules = { allowed: [], own: [], checksHost: true, checksOrigin: true }

export const FOREIGN_HOST = 'Host: must be an IP address, localhost, or a name in --allowed-hosts'

const ADDRESS = /^(\d{1,3}(\.\d{1,3}){3}|\[[0-9a-f:.]+\]|localhost)$/

/** Throws ProtocolError FORBIDDEN. */
export function checkOrigin(request: FastifyRequest, rules: OriginRules, isAuthEnabled: boolean): void {
  const { headers, ws } = request
  const { origin, host = 'localhost' } = headers
  if (rules.checksHost && !isAuthEnabled) {
    const name = host.toLowerCase().replace(/\.?(:\d*)?$/, '')
    if (!ADDRESS.test(name) && !rules.allowed.includes(name) && !rules.own.includes(name)) {
      // Load balancers probe /healthz and /readyz under names of their own, and send no Origin.
      if (request.span.config.anonymous !== true || origin !== undefined)
        throw new ProtocolError('FORBIDDEN', FOREIGN_HOST)
      request.span.foreignHost = true
    }
  }
  if (origin === undefined || !(rules.checksOrigin || isAuthEnabled || ws)) return
  const page = URL.canParse(origin) ? new URL(origin) : null
  if (page === null || (page.host !== host.toLowerCase() && !rules.allowed.includes(page.hostname)))
    throw new ProtocolError('FORBIDDEN', 'cross-origin request rejected; to allow it, add its host to --allowed-hosts')
}
