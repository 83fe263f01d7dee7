/**
 * Installs a received snapshot into a directory that is in use: stages it under the inactive prefix, verifies it, then
 * switches over. The old state is untouched until the switch, so an earlier crash leaves it intact.
 */
import type { StoredTable } from '../../machine/index.js'
import type { Volume } from '../../ports/index.js'
import { CorruptionError, StorageError, toStorageError } from '../errors.js'
import type { Identity } from '../format/identity.js'
import type { HistoryArchive } from '../history/archive.js'
import { type LiveRows, verifyLiveRows } from '../open/verify-rows.js'
import type { IncomingSnapshot, Recovered } from '../store.js'
import { clearPrefix } from './clear-prefix.js'
import type { SnapshotHead } from './header.js'
import { StagingArea } from './staging-area.js'

/** What snapshot handling needs from the store. */
export interface SnapshotDeps {
  readonly volume: Volume
  readonly identity: Identity
  readonly archive: HistoryArchive
  /** The current live prefix. */
  readonly live: () => number
  /** Index of the synced checkpoint. A snapshot must be newer. */
  readonly appliedIndex: () => number
  /** Makes the rows live. Rejects if that could not be made durable. */
  readonly switchTo: (rows: LiveRows) => Promise<Recovered>
  readonly fatal: (error: Error) => void
}

export class SnapshotInstaller implements IncomingSnapshot {
  readonly #deps: SnapshotDeps
  readonly #live: number
  readonly #onEnd: () => void
  readonly #staging: StagingArea
  /** Tail of the promise chain that serializes all operations. */
  #queue: Promise<unknown>
  #ended = false

  /** Starts work after `before` has resolved. Calls `onEnd` when the snapshot is installed or aborted. */
  constructor(deps: SnapshotDeps, live: number, before: Promise<unknown>, onEnd: () => void) {
    this.#deps = deps
    this.#onEnd = onEnd
    this.#live = live
    this.#staging = new StagingArea(deps.volume, live, (page) => deps.archive.add(page))
    this.#queue = before.then(() => this.#guard(() => clearPrefix(deps.volume, live, () => this.#ended)))
    this.#queue.catch(() => {})
  }

  get head(): SnapshotHead | null {
    return this.#staging.head
  }
  get complete(): boolean {
    return this.#staging.complete
  }

  add(chunk: Uint8Array): Promise<void> {
    return this.#enqueue(async () => {
      await this.#staging.add(chunk)
      this.#assertApplicable()
    })
  }

  #assertApplicable(): void {
    const head = this.#staging.head!
    const { clusterId } = this.#deps.identity
    if (head.clusterId !== clusterId) {
      throw new CorruptionError(`The snapshot belongs to cluster ${head.clusterId}, not to ${clusterId}.`)
    }
    const applied = this.#deps.appliedIndex()
    if (head.index <= applied) {
      throw new CorruptionError(`The snapshot ends at entry ${head.index}, but the state is already at ${applied}.`)
    }
  }

  install(tables: readonly StoredTable[]): Promise<Recovered> {
    return this.#enqueue(async () => {
      if (!this.#staging.complete) throw new CorruptionError('The snapshot is incomplete.')
      this.#assertApplicable()
      // Read everything back with the startup checks while the old state is still live.
      const rows = await verifyLiveRows(this.#deps.volume, this.#live, this.#staging.superblock, tables)
      if (rows.notices.length > 0) throw new CorruptionError(rows.notices[0]!)
      const recovered = await this.#deps.switchTo(rows)
      this.#end()
      return recovered
    })
  }

  #enqueue<T>(work: () => Promise<T>): Promise<T> {
    const next = this.#queue.then(() => {
      if (this.#ended) throw new StorageError('BAD_COPY', 'The snapshot was aborted.')
      return this.#guard(work)
    })
    this.#queue = next
    next.catch(() => {})
    return next
  }

  /** A bad snapshot aborts the installation. A disk failure is fatal. */
  async #guard<T>(work: () => Promise<T>): Promise<T> {
    try {
      return await work()
    } catch (error) {
      const damaged =
        error instanceof CorruptionError || (error instanceof StorageError && BAD_SNAPSHOT_CODES.has(error.code))
      if (!damaged) {
        this.#ended = true
        this.#deps.fatal(error as Error)
        throw toStorageError(error)
      }
      this.#end()
      throw error instanceof CorruptionError ? new StorageError('BAD_COPY', error.message, { cause: error }) : error
    }
  }

  #end(): void {
    if (this.#ended) return
    this.#ended = true
    this.#onEnd()
  }

  /** Aborts, and resolves when no operation is in flight, even if the installation had already ended. */
  async abort(): Promise<void> {
    const first = !this.#ended
    this.#ended = true
    await this.#queue.catch(() => {})
    if (first) this.#onEnd()
  }
}

const BAD_SNAPSHOT_CODES: ReadonlySet<string> = new Set(['BAD_COPY', 'NEWER_VERSION', 'OLDER_VERSION'])
