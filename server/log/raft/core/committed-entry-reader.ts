/**
 * Returns committed entries to the driver, in order. Entries that are not in memory (they were on disk at startup, or
 * have been evicted) are fetched first, in the same way as for a follower.
 */
import { logIndex } from '@leasehold/protocol'
import type { Node } from './node.js'
import type { Fetch, LogEntry } from './types.js'

export class CommittedEntryReader<E extends LogEntry> {
  readonly #node: Node<E>
  /** Fetched and not yet returned. They directly follow `log.applying`. */
  #entries: readonly E[] = []
  #fetching = false
  /** The fetch in flight started before a snapshot replaced the log, so its result must be discarded. */
  #fetchIsStale = false

  constructor(node: Node<E>) {
    this.#node = node
  }

  takeCommitted(bytesMax: number): readonly E[] {
    const { log } = this.#node
    const next = log.nextToApply
    if (next === null) return []
    const fetched = this.#entries.length > 0
    if (!fetched && next.from < log.inMemoryFrom) return []
    const entries = fetched ? this.#takeFetched(bytesMax) : log.slice(next.from, next.through, bytesMax)
    if (entries.length > 0) log.markApplying(entries[entries.length - 1]!.index)
    return entries
  }

  takeFetch(): Fetch | null {
    const { id, log, limits } = this.#node
    const next = log.nextToApply
    if (next === null || this.#fetching || this.#entries.length > 0 || next.from >= log.inMemoryFrom) return null
    const through = Math.min(next.through, log.inMemoryFrom - 1, next.from + limits.appendEntriesMax - 1)
    this.#fetching = true
    return { to: id, from: next.from, through: logIndex(through), bytesMax: limits.appendBytesMax }
  }

  fetched(entries: readonly E[]): void {
    if (!this.#fetching) throw new Error('no fetch is in flight')
    this.#fetching = false
    if (this.#fetchIsStale) {
      this.#fetchIsStale = false
      return
    }
    const { log } = this.#node
    const matches = entries.every(({ index, term }, i) => index === log.applying + 1 + i && log.termAt(index) === term)
    if (!matches || entries.length === 0) throw new Error('the fetched entries do not match the request')
    this.#entries = entries
  }

  /** Called after a snapshot has replaced the log. */
  onSnapshotRestored(): void {
    this.#entries = []
    this.#fetchIsStale = this.#fetching
  }

  #takeFetched(bytesMax: number): readonly E[] {
    let bytes = 0
    let count = 0
    while (count < this.#entries.length) {
      bytes += this.#entries[count]!.bytes
      if (bytes > bytesMax && count > 0) break
      count++
    }
    const out = this.#entries.slice(0, count)
    this.#entries = this.#entries.slice(count)
    return out
  }
}
