/**
 * Saves a pool's last map to a file, for a process that starts while the cluster is unreachable. The file is replaced
 * by a rename, so a process crash leaves either the old or the new version. A missing file is ignored. One that is
 * corrupt or belongs to another pool is ignored with a warning.
 */
import { createHash } from 'node:crypto'
import { readFileSync, renameSync, writeFileSync } from 'node:fs'
import { rename, writeFile } from 'node:fs/promises'
import { decodeMap, decodeStates, type PublishedMap, type PublishedStates } from '@leasehold/protocol'
import type { Clocks } from '../time/clocks.js'
import { Alarm, type TimerWheel } from '../time/timer-wheel.js'

/** The map and state frames, as a member sent them. */
export interface SavedMap {
  readonly clusterId: string
  readonly map: Uint8Array
  readonly states: Uint8Array
}

export interface LoadedMap {
  readonly clusterId: string
  readonly map: PublishedMap
  /** The undecoded frame of the map. */
  readonly frame: Uint8Array
  readonly states: PublishedStates
}

export interface MapFileDeps {
  readonly clocks: Clocks
  readonly wheel: TimerWheel
  readonly warn: (detail: string) => void
}

/** The minimum time between writes, except for the last one. */
const WRITE_EVERY_MS = 10_000
const LAYOUT = 1

export class PoolMapFile {
  readonly path: string
  readonly #pool: string
  readonly #temporary: string
  readonly #deps: MapFileDeps
  /** The latest map, until its write starts. */
  #unsaved: SavedMap | null = null
  /** The write in progress. Never rejects. */
  #writing: Promise<void> | null = null
  #notBeforeMs = Number.NEGATIVE_INFINITY
  readonly #alarm = new Alarm(() => this.#writeWhenDue())
  #warned = false

  constructor(path: string, pool: string, deps: MapFileDeps) {
    this.path = path
    this.#pool = pool
    this.#temporary = `${path}.${process.pid}.new`
    this.#deps = deps
  }

  read(): LoadedMap | null {
    try {
      const { clusterId, map, states } = parse(readFileSync(this.path, 'utf8'))
      const saved = { clusterId, map: decodeMap(map), frame: map, states: decodeStates(states) }
      if (saved.map.map.name === this.#pool) return saved
      this.#deps.warn(`ignoring ${this.path}: it holds the map of ${saved.map.map.name}, not of ${this.#pool}`)
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null
      this.#deps.warn(`ignoring the pool map in ${this.path}: ${(error as Error).message}`)
    }
    return null
  }

  /** Writes the map as soon as the time between writes allows, unless a later map replaces it first. */
  save(saved: SavedMap): void {
    this.#unsaved = saved
    this.#writeWhenDue()
  }

  /** Resolves once the latest map is in the file, or its write has failed. */
  async close(): Promise<void> {
    const saved = this.#unsaved
    this.#unsaved = null
    this.#deps.wheel.clear(this.#alarm)
    await this.#writing
    if (saved === null) return
    // Synchronous, because a test in simulated time cannot wait for real I/O.
    try {
      writeFileSync(this.#temporary, serialize(saved))
      renameSync(this.#temporary, this.path)
    } catch (error) {
      this.#warnOnce(error as Error)
    }
  }

  #writeWhenDue(): void {
    const saved = this.#unsaved
    if (saved === null || this.#writing !== null) return
    const nowMs = this.#deps.clocks.monotonicMs()
    if (nowMs < this.#notBeforeMs) {
      this.#deps.wheel.set(this.#alarm, this.#notBeforeMs)
      return
    }
    this.#unsaved = null
    this.#notBeforeMs = nowMs + WRITE_EVERY_MS
    this.#writing = writeFile(this.#temporary, serialize(saved))
      .then(() => rename(this.#temporary, this.path))
      .catch((error: Error) => this.#warnOnce(error))
      .finally(() => {
        this.#writing = null
        this.#writeWhenDue()
      })
  }

  #warnOnce(error: Error): void {
    if (!this.#warned) this.#deps.warn(`cannot save the map of pool ${this.#pool}: ${error.message}`)
    this.#warned = true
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
