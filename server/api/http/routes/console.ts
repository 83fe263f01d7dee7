/**
 * Serves the web console's static files. They hold no data, so they need no credential: the page calls the API with the
 * user's. The files are read and compressed on the first request, so a console that nobody opens costs nothing.
 */
import { ProtocolError } from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import type { App } from '../context.js'
import { FOREIGN_HOST } from '../request/origin-check.js'

const HEADERS = {
  'content-security-policy': [
    "default-src 'none'",
    "script-src 'self'",
    "style-src 'self'",
    "img-src 'self'",
    "connect-src 'self'",
    "frame-ancestors 'none'",
    "form-action 'none'",
    "base-uri 'none'",
    "require-trusted-types-for 'script'",
    "trusted-types 'none'",
  ].join('; '),
  'referrer-policy': 'no-referrer',
  'cross-origin-resource-policy': 'same-origin',
  // File names carry no hash, so browsers must revalidate, or they would keep the old console after an upgrade.
  'cache-control': 'no-cache',
  vary: 'accept-encoding',
} as const

const NOT_BUILT = 'the console is not built: run "npm run build" in the source directory, then reload'

export interface ConsoleAsset {
  readonly type: string
  /** A weak ETag, so that it applies to both encodings. */
  readonly etag: string
  readonly plain: Buffer
  readonly gzipped: Buffer
}

/** Reads the files, by name. Requests only select from the result, so no path of theirs reaches the file system. */
export type LoadConsole = () => Promise<ReadonlyMap<string, ConsoleAsset>>

export function consoleRoutes(app: App, load: LoadConsole): void {
  const options = { config: { anonymous: true, ignoresAccept: true }, schema: { hide: true } }
  let loading: Promise<ReadonlyMap<string, ConsoleAsset>> | null = null
  const serve = async (request: FastifyRequest, reply: FastifyReply, name: string): Promise<FastifyReply> => {
    // Only health probes may use a foreign name. The page would load, and all its requests would fail.
    if (request.span.foreignHost) throw new ProtocolError('FORBIDDEN', FOREIGN_HOST)
    loading ??= load().catch((error: NodeJS.ErrnoException) => {
      loading = null
      throw error.code === 'ENOENT' ? new ProtocolError('ROUTE_NOT_FOUND', NOT_BUILT) : error
    })
    const asset = (await loading).get(name)
    if (asset === undefined) throw new ProtocolError('ROUTE_NOT_FOUND', 'the console has no such file: open /console/')
    return sendAsset(request, reply, asset)
  }
  app.get('/console', options, redirectToConsole)
  app.get('/console/', options, (request, reply) => serve(request, reply, 'index.html'))
  app.get('/console/:file', options, (request, reply) =>
    serve(request, reply, (request.params as { file: string }).file),
  )
}

/** `/` is not a route, so that every other request for it gets the same response as for any unknown path. */
export function isBrowserAtRoot({ method, url, headers, ws }: FastifyRequest): boolean {
  const isRoot = url === '/' || url.startsWith('/?')
  return isRoot && (method === 'GET' || method === 'HEAD') && !ws && accepts(headers.accept, 'text/html')
}

/** The location is relative, so that it works behind a proxy with another address or a path prefix. */
export const redirectToConsole = (_request: FastifyRequest, reply: FastifyReply): FastifyReply =>
  reply.redirect('console/', 302)

function sendAsset({ headers }: FastifyRequest, reply: FastifyReply, asset: ConsoleAsset): FastifyReply {
  reply.headers({ ...HEADERS, etag: asset.etag })
  if (headers['if-none-match']?.includes(asset.etag.slice('W/'.length))) return reply.code(304).send()
  reply.type(asset.type)
  if (!accepts(headers['accept-encoding'], 'gzip')) return reply.send(asset.plain)
  return reply.header('content-encoding', 'gzip').send(asset.gzipped)
}

/** Whether an Accept or Accept-Encoding header lists `wanted` itself, with a weight above zero. */
function accepts(header: string | undefined, wanted: string): boolean {
  return (header ?? '').split(',').some((part) => {
    const [value, ...parameters] = part.split(';').map((text) => text.trim().toLowerCase())
    const weight = parameters.find((parameter) => parameter.startsWith('q=')) ?? 'q=1'
    return value === wanted && Number(weight.slice('q='.length)) > 0
  })
}
