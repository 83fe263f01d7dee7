/**
 * Saves a pool's last map to a file, for a process that starts while the cluster is unreachable. The file is replaced
 * by a rename, so a process crash leaves either the old or the new version. A missing file is ignored. One that is
 * corrupt or belongs to another pool is ignored with a warning.
 */
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { rename, writeFile } from 'node:fs/promises'
import { decodeMap, decodeStates, type PublishedMap, type PublishedStates } from '@leasehold/protocol'

/** The map and state frames, as a member sent them. */
export interface SavedMap {
  readonly clusterId: string
  readonly map: Uint8Array
  readonly states: Uint8Array
}

/** The minimum time between writes. */
const WRITE_EVERY_MS = 10_000
const LAYOUT = 1

export class PoolMapFile {
  readonly path: string
  readonly #pool: string
  readonly #warn: (detail: string) => void
  /** The write in progress, or the last one. Never rejects. */
  written: Promise<void> = Promise.resolve()
  #writing = false
  #notBeforeMs = Number.NEGATIVE_INFINITY
  #warned = false

  constructor(path: string, pool: string, warn: (detail: string) => void) {
    this.path = path
    this.#pool = pool
    this.#warn = warn
  }

  read(): { readonly clusterId: string; readonly map: PublishedMap; readonly states: PublishedStates } | null {
    try {
      const { clusterId, map, states } = parse(readFileSync(this.path, 'utf8'))
      const saved = { clusterId, map: decodeMap(map), states: decodeStates(states) }
      if (saved.map.map.name === this.#pool) return saved
      this.#warn(`ignoring ${this.path}: it holds the map of ${saved.map.map.name}, not of ${this.#pool}`)
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null
      this.#warn(`ignoring the pool map in ${this.path}: ${(error as Error).message}`)
    }
    return null
  }

  /** Starts a write. Returns false if it is too soon after the last one; the caller tries again with a later frame. */
  write(saved: SavedMap, nowMs: number): boolean {
    if (this.#writing || nowMs < this.#notBeforeMs) return false
    this.#writing = true
    this.#notBeforeMs = nowMs + WRITE_EVERY_MS
    const temporary = `${this.path}.${process.pid}.new`
    this.written = writeFile(temporary, serialize(saved))
      .then(() => rename(temporary, this.path))
      .catch((error: Error) => {
        if (!this.#warned) this.#warn(`cannot save the map of pool ${this.#pool}: ${error.message}`)
        this.#warned = true
      })
      .finally(() => {
        this.#writing = false
      })
    return true
  }
}

const hashOf = (...fields: readonly string[]): string => createHash('sha256').update(fields.join('\n')).digest('hex')
const base64 = (bytes: Uint8Array): string => Buffer.from(bytes).toString('base64')

function serialize({ clusterId, map, states }: SavedMap): string {
  const texts = [clusterId, base64(map), base64(states)] as const
  return `${JSON.stringify({ layout: LAYOUT, texts, hash: hashOf(...texts) })}\n`
}

/** Throws unless `text` is a complete file of the current layout. */
function parse(text: string): SavedMap {
  const { layout, texts, hash } = JSON.parse(text) as { layout: unknown; texts: readonly string[]; hash: unknown }
  if (layout !== LAYOUT) throw new Error(`unsupported layout ${layout}, expected ${LAYOUT}`)
  const [clusterId, map, states] = texts as readonly [string, string, string]
  if (hash !== hashOf(clusterId, map, states)) throw new Error('checksum mismatch')
  return { clusterId, map: Buffer.from(map, 'base64'), states: Buffer.from(states, 'base64') }
}
