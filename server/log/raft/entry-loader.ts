/**
 * Reads entries from the store when the Raft core does not have them in memory: for a lagging follower, or for this
 * member after a restart. Missing entries are reported as a failed fetch.
 */
import type { PeerId } from '@leasehold/protocol'
import type { Store } from '../../storage/index.js'
import { type ReplicaEntry, toReplicaEntry } from '../log-entry.js'
import type { Fetch } from './core/index.js'

interface EntryLoaderDeps {
  readonly store: Pick<Store, 'entries'>
  readonly self: PeerId
  fetched(to: PeerId, entries: readonly ReplicaEntry[]): void
  failed(to: PeerId): void
  /** Reading the local store for a follower failed. Returns whether the process is going to exit. */
  onCorruption(error: unknown): boolean
  fatal(error: Error): void
}

export class EntryLoader {
  readonly #deps: EntryLoaderDeps
  #closed = false

  constructor(deps: EntryLoaderDeps) {
    this.#deps = deps
  }

  start(fetches: readonly Fetch[]): void {
    for (const fetch of fetches) void this.#run(fetch)
  }

  close(): void {
    this.#closed = true
  }

  async #run(fetch: Fetch): Promise<void> {
    const { self, fetched, failed, onCorruption, fatal } = this.#deps
    let entries: ReplicaEntry[]
    try {
      entries = await this.#read(fetch)
    } catch (error) {
      if (this.#closed) return
      if (fetch.to === self) fatal(error instanceof Error ? error : new Error(String(error)))
      // If the entries are trimmed or unreadable, fall back to a snapshot.
      else if (error instanceof RangeError || !onCorruption(error)) failed(fetch.to)
      return
    }
    if (this.#closed) return
    if (entries.length > 0) fetched(fetch.to, entries)
    else if (fetch.to === self) fatal(new Error('the log ends before its last index'))
    else failed(fetch.to)
  }

  async #read({ from, through, bytesMax }: Fetch): Promise<ReplicaEntry[]> {
    const entries: ReplicaEntry[] = []
    let bytes = 0
    for await (const chunk of this.#deps.store.entries(from, through)) {
      for (const stored of chunk) {
        const entry = toReplicaEntry(stored)
        entries.push(entry)
        bytes += entry.bytes
        if (bytes >= bytesMax) return entries
      }
    }
    return entries
  }
}
