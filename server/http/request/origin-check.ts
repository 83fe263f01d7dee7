/**
 * Keeps web pages out, which a browser on this machine would carry in. A page of another origin says so in `Origin`. One that has pointed its own name at
 * this machine does not, but that name stands in `Host`.
 */
import { ProtocolError } from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'

export interface OriginRules {
  /** Names that are this member's as well, in lower case. Their pages are no foreign ones. */
  readonly allowed: readonly string[]
  /** Names that may stand in `Host`, and no more: pages at their other ports are foreign. */
  readonly own: readonly string[]
  /** Whether `Host` is judged while access is off. */
  readonly hosts: boolean
  /** Whether `Origin` is judged on every route while access is off; else for sessions alone. */
  readonly origins: boolean
}

export const LOOPBACK_RULES: OriginRules = { allowed: [], own: [], hosts: true, origins: true }

const ADDRESS = /^(\d{1,3}(\.\d{1,3}){3}|\[[0-9a-f:.]+\]|localhost)$/

/** `guarded`: access is on. Throws ProtocolError FORBIDDEN. */
export function checkOrigin(request: FastifyRequest, rules: OriginRules, isAuthEnabled: boolean): void {
  const { headers, ws } = request
  const { origin, host = 'localhost' } = headers
  if (rules.hosts && !isAuthEnabled) {
    const name = host.toLowerCase().replace(/\.?(:\d*)?$/, '')
    if (!ADDRESS.test(name) && !rules.allowed.includes(name) && !rules.own.includes(name)) {
      // Load balancers probe /healthz and /readyz under names of their own, and send no Origin.
      if (request.routeOptions.config.anonymous !== true || origin !== undefined)
        throw new ProtocolError('FORBIDDEN', 'Host: must be an IP address, localhost, or a name in --allowed-hosts')
      request.span.foreignHost = true
    }
  }
  if (origin === undefined || !(rules.origins || isAuthEnabled || ws)) return
  const page = URL.canParse(origin) ? new URL(origin) : null
  if (page === null || (page.host !== host.toLowerCase() && !rules.allowed.includes(page.hostname)))
    throw new ProtocolError('FORBIDDEN', 'this server is not open to pages of another origin (see --allowed-hosts)')
}
