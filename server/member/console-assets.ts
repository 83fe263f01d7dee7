/** Reads and compresses the web console's files. */
import { createHash } from 'node:crypto'
import { readdir, readFile } from 'node:fs/promises'
import { extname, join } from 'node:path'
import { promisify } from 'node:util'
import type { ConsoleAsset } from '../api/http/index.js'

/** Where `console/build.mjs` puts the bundle. */
const DIRECTORY = join(import.meta.dirname, '..', 'http', 'console-assets')

const CONTENT_TYPES: Readonly<Record<string, string>> = {
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.css': 'text/css; charset=utf-8',
  '.txt': 'text/plain; charset=utf-8',
  '.svg': 'image/svg+xml',
}

/** Rejects with ENOENT if the console is not built. */
export async function loadConsoleAssets(directory: string = DIRECTORY): Promise<ReadonlyMap<string, ConsoleAsset>> {
  const { gzip } = await import('node:zlib')
  const assets = new Map<string, ConsoleAsset>()
  for (const name of new Set(['index.html', ...(await readdir(directory))])) {
    const type = CONTENT_TYPES[extname(name)]
    if (type === undefined) continue
    const plain = await readFile(join(directory, name))
    const etag = `W/"${createHash('sha256').update(plain).digest('base64url').slice(0, 22)}"`
    assets.set(name, { type, etag, plain, gzipped: await promisify(gzip)(plain, { level: 9 }) })
  }
  return assets
}
