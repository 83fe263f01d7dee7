/** The Volume implementation on LevelDB. Every commit is synced. */
import { dirname } from 'node:path'
import { Level } from 'level'
import type { Key, PackedRows, Value, Volume, VolumeBatch, VolumeRange, VolumeView } from '../../ports/index.js'
import { packRows } from '../index.js'
import { translateError, withStorageErrors } from './errors.js'
import { WorkerScan } from './worker-scan.js'

const MIB = 1_048_576

const OPTIONS = {
  keyEncoding: 'view',
  valueEncoding: 'view',
  cacheSize: 16 * MIB,
  // Lets scan workers share the database. Other processes are still locked out.
  multithreading: true,
} as const

/**
 * A large write buffer lets most log entries be trimmed before they are ever compacted, but too large a buffer takes
 * long to flush. The size is randomized because all members write the same data: equal buffers would fill at the same
 * moment and slow down the whole quorum.
 */
const writeBufferBytes = () => Math.round(MIB * (12 + 8 * Math.random()))

/** On Node, `level` is classic-level, which has methods that the `Level` type omits. */
type Database = Level<Uint8Array, Uint8Array> & {
  /** Approximate size of the range on disk, in bytes. */
  approximateSize(from: Key, to: Key, options: { keyEncoding: 'view' }): Promise<number>
}

/** Reads from `snapshot` if it is set, and from the current state otherwise. */
type ReadOptions = { readonly snapshot?: ReturnType<Database['snapshot']> }
/** Key encoding and range of a scan. */
interface Bounds<K> {
  readonly keyEncoding: 'view' | 'utf8'
  readonly gte: K
  readonly lt: K
}

const WRITE = { sync: true } as const

const SCAN_ROWS = 1_000
/** Scans with smaller chunks do not read ahead. */
const AHEAD_ROWS = 256
/** Maximum number of bytes that a scan buffers. */
const SCAN_BYTES_MAX = 4 * MIB
/** Smallest range, in bytes on disk, that is worth the cost of starting a worker thread. */
const WORKER_BYTES_MIN = 2 * MIB

/** Callbacks that run just before and just after the volume releases its lock. */
export interface VolumeHooks {
  closing(): Promise<void>
  closed(): void
}

export class LevelVolume implements Volume {
  readonly #database: Database
  readonly #hooks: VolumeHooks
  /** The data directory. */
  readonly #path: string
  readonly #workerScans = new Set<WorkerScan>()
  #closing: Promise<void> | null = null

  private constructor(database: Database, path: string, hooks: VolumeHooks) {
    this.#database = database
    this.#path = path
    this.#hooks = hooks
  }

  static async open(path: string, options: { create: boolean }, hooks: VolumeHooks): Promise<LevelVolume> {
    // `createIfMissing` must be off for an existing volume, or LevelDB would replace a damaged one with an empty one.
    const { create } = options
    const creating = { createIfMissing: create, errorIfExists: create }
    const database = new Level(path, { ...OPTIONS, ...creating, writeBufferSize: writeBufferBytes() }) as Database
    await database.open()
    return new LevelVolume(database, dirname(path), hooks)
  }

  get(key: Key): Promise<Value | undefined> {
    return this.#get(key, {})
  }

  scan(range: VolumeRange) {
    return this.#scan<Key>(range, bounds(range), {})
  }

  scanPacked(range: Omit<VolumeRange, 'reverse'>) {
    return this.#scanPacked(range, textBounds(range))
  }

  view(): VolumeView {
    const snapshot = this.#database.snapshot()
    return {
      get: (key) => this.#get(key, { snapshot }),
      scan: (range) => this.#scan<Key>(range, bounds(range), { snapshot }),
      close: () => snapshot.close(),
    }
  }

  async *#scanPacked(range: VolumeRange, keys: Bounds<string>): AsyncGenerator<PackedRows> {
    try {
      const bytes = await this.#database.approximateSize(range.from, range.to, { keyEncoding: 'view' })
      if (bytes >= WORKER_BYTES_MIN) yield* this.#scanInWorker(keys, range.chunkRows)
      else for await (const rows of this.#scan<string>(range, keys, {})) yield packRows(rows)
    } catch (error) {
      throw translateError(error, this.#path)
    }
  }

  async *#scanInWorker({ gte, lt }: Bounds<string>, chunkRows = SCAN_ROWS): AsyncGenerator<PackedRows> {
    if (this.#closing !== null) throw new Error('the volume is closed')
    const path = this.#database.location
    const scan = new WorkerScan({ path, gte, lt, chunkRows, chunkBytesMax: SCAN_BYTES_MAX })
    this.#workerScans.add(scan)
    try {
      yield* scan.rows()
    } finally {
      await scan.close()
      this.#workerScans.delete(scan)
    }
  }

  #get(key: Key, readOptions: ReadOptions): Promise<Value | undefined> {
    return withStorageErrors(this.#path, () => this.#database.get(key, readOptions))
  }

  async *#scan<K extends Key | string>(
    { reverse = false, chunkRows = SCAN_ROWS }: VolumeRange,
    keys: Bounds<K>,
    readOptions: ReadOptions,
  ) {
    const options = { ...keys, reverse, fillCache: false, highWaterMarkBytes: SCAN_BYTES_MAX, ...readOptions }
    const iterator = this.#database.iterator<K, Value>(options)
    try {
      let next = iterator.nextv(chunkRows)
      for (;;) {
        const rows = await next
        if (rows.length === 0) return
        // Read the next chunk while the caller processes a large one.
        if (chunkRows >= AHEAD_ROWS) next = ignoreUnhandled(iterator.nextv(chunkRows))
        yield rows
        if (chunkRows < AHEAD_ROWS) next = iterator.nextv(chunkRows)
      }
    } catch (error) {
      throw translateError(error, this.#path)
    } finally {
      await iterator.close()
    }
  }

  batch(): VolumeBatch {
    const batch = this.#database.batch()
    return {
      put: (key, value) => void batch.put(key, value),
      del: (key) => void batch.del(key),
      commit: () =>
        batch.write(WRITE).catch((error: unknown) => {
          throw translateError(error, this.#path)
        }),
    }
  }

  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #close(): Promise<void> {
    await this.#hooks.closing()
    await Promise.all([...this.#workerScans].map((scan) => scan.close()))
    await this.#database.close()
    this.#hooks.closed()
  }
}

function bounds({ from, to }: VolumeRange): Bounds<Key> {
  return { keyEncoding: 'view', gte: from, lt: to }
}

function textBounds({ from, to }: VolumeRange): Bounds<string> {
  return { keyEncoding: 'utf8', gte: textOf(from), lt: textOf(to) }
}

function textOf(bound: Key): string {
  if (bound.some((byte) => byte > 0x7f)) throw new RangeError('the bounds of a packed scan must be ASCII')
  return Buffer.from(bound).toString('latin1')
}

/** Suppresses the unhandled rejection of a read-ahead that is never awaited because the caller stopped early. */
function ignoreUnhandled<T>(promise: Promise<T>): Promise<T> {
  promise.catch(() => {})
  return promise
}
