/**
 * URL validation, and the route table behind 405 responses. Paths with dot segments or bad percent-encoding are
 * rejected, never normalized, so that one path cannot alias another.
 */
import { ProtocolError } from '@leasehold/protocol'
import type { FastifyInstance, FastifyRequest } from 'fastify'
import { HTTP_LIMITS } from '../limits.js'

/** Throws ProtocolError INVALID_ARGUMENT or TOO_LARGE. */
export function checkUrl(url: string): void {
  if (url.length > HTTP_LIMITS.urlBytesMax)
    throw new ProtocolError('TOO_LARGE', `url: at most ${HTTP_LIMITS.urlBytesMax} bytes, not ${url.length}`)
  const path = pathOf(url)
  if (!path.startsWith('/')) throw new ProtocolError('INVALID_ARGUMENT', 'path: must begin with /')
  if (!/[.%]/.test(path)) return
  for (const segment of path.split('/')) {
    const decoded = decodeSegment(segment)
    if (decoded === '.' || decoded === '..')
      throw new ProtocolError('INVALID_ARGUMENT', `path: the segment ${JSON.stringify(segment)} is not allowed`)
  }
}

/** HTTP/1.1 requires a Host header. Throws ProtocolError INVALID_ARGUMENT. */
export function checkHost(request: FastifyRequest): void {
  if (request.raw.httpVersion === '1.1' && request.headers.host === undefined)
    throw new ProtocolError('INVALID_ARGUMENT', 'Host: the header is missing')
}

/** Strips the query, and the scheme and authority of the absolute form, which servers must accept. */
function pathOf(url: string): string {
  return url.replace(/[?#].*$/s, '').replace(/^https?:\/\/[^/]*/i, '')
}

function decodeSegment(segment: string): string {
  try {
    return decodeURIComponent(segment)
  } catch {
    throw new ProtocolError('INVALID_ARGUMENT', 'path: has bad percent-encoding')
  }
}

/** Records the registered routes, to distinguish an unsupported method (405) from an unknown path (404). */
export class RouteTable {
  readonly #routes: { readonly pattern: RegExp; readonly methods: Set<string> }[] = []

  /** Construct it before registering routes. */
  constructor(app: FastifyInstance) {
    const byUrl = new Map<string, Set<string>>()
    app.addHook('onRoute', ({ url, method }) => {
      let methods = byUrl.get(url)
      if (methods === undefined) {
        methods = new Set()
        byUrl.set(url, methods)
        const source = url.replaceAll('.', '\\.').replaceAll(/:[a-z]+/gi, '[^/]+')
        this.#routes.push({ pattern: new RegExp(`^${source}$`), methods })
      }
      for (const each of [method].flat()) methods.add(each)
    })
  }

  /** The Allow header for this URL, or null if no route matches it. */
  methodsOf(url: string): string | null {
    const path = pathOf(url)
    const found = this.#routes.filter(({ pattern }) => pattern.test(path))
    const methods = new Set(found.flatMap((route) => [...route.methods]))
    return methods.size === 0 ? null : [...methods].sort().join(', ')
  }
}
