/**
 * Serves the web console's static files. They hold no data, so they need no credential: the page calls the API with the
 * user's. The files are read and compressed on the first request, so a console that nobody opens costs nothing.
 */
import { createHash } from 'node:crypto'
import { readdir, readFile } from 'node:fs/promises'
import { extname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { ProtocolError } from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import type { App } from '../context.js'
import { FOREIGN_HOST } from '../request/origin-check.js'

/** Where `console/build.mjs` puts the bundle. */
export const CONSOLE_DIRECTORY = fileURLToPath(new URL('../console-assets', import.meta.url))

const CONTENT_TYPES: Readonly<Record<string, string>> = {
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.css': 'text/css; charset=utf-8',
  '.txt': 'text/plain; charset=utf-8',
  '.svg': 'image/svg+xml',
}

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

interface Asset {
  readonly type: string
  /** A weak ETag, so that it applies to both encodings. */
  readonly etag: string
  readonly plain: Buffer
  readonly gzipped: Buffer
}

export function consoleRoutes(app: App, directory: string): void {
  const options = { config: { anonymous: true, ignoresAccept: true }, schema: { hide: true } }
  let loading: Promise<ReadonlyMap<string, Asset>> | null = null
  const serve = async (request: FastifyRequest, reply: FastifyReply, name: string): Promise<FastifyReply> => {
    // Only health probes may use a foreign name. The page would load, and all its requests would fail.
    if (request.span.foreignHost) throw new ProtocolError('FORBIDDEN', FOREIGN_HOST)
    loading ??= loadAssets(directory).catch((error: NodeJS.ErrnoException) => {
      loading = null
      throw error.code === 'ENOENT' ? new ProtocolError('ROUTE_NOT_FOUND', NOT_BUILT) : error
    })
    const asset = (await loading).get(name)
    if (asset === undefined) throw new ProtocolError('ROUTE_NOT_FOUND', 'the console has no such file: open /console/')
    return sendAsset(request, reply, asset)
  }
  // Relative, so that it works behind a proxy with another address or a path prefix.
  app.get('/console', options, (_request, reply) => reply.redirect('console/', 302))
  app.get('/console/', options, (request, reply) => serve(request, reply, 'index.html'))
  app.get('/console/:file', options, (request, reply) =>
    serve(request, reply, (request.params as { file: string }).file),
  )
}

/** Requests only select from this map, so no path from a request reaches the file system. */
async function loadAssets(directory: string): Promise<ReadonlyMap<string, Asset>> {
  const { gzip } = await import('node:zlib')
  const assets = new Map<string, Asset>()
  for (const name of new Set(['index.html', ...(await readdir(directory))])) {
    const type = CONTENT_TYPES[extname(name)]
    if (type === undefined) continue
    const plain = await readFile(join(directory, name))
    const etag = `W/"${createHash('sha256').update(plain).digest('base64url').slice(0, 22)}"`
    assets.set(name, { type, etag, plain, gzipped: await promisify(gzip)(plain, { level: 9 }) })
  }
  return assets
}

function sendAsset({ headers }: FastifyRequest, reply: FastifyReply, asset: Asset): FastifyReply {
  reply.headers({ ...HEADERS, etag: asset.etag })
  if (headers['if-none-match']?.includes(asset.etag.slice('W/'.length))) return reply.code(304).send()
  reply.type(asset.type)
  if (!acceptsGzip(headers['accept-encoding'])) return reply.send(asset.plain)
  return reply.header('content-encoding', 'gzip').send(asset.gzipped)
}

function acceptsGzip(header = ''): boolean {
  return header.split(',').some((part) => {
    const [coding, weight = 'q=1'] = part.split(';').map((text) => text.trim().toLowerCase())
    return coding === 'gzip' && Number(weight.slice('q='.length)) > 0
  })
}
