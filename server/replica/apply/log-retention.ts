/**
 * Decides how much of the log is kept below a checkpoint for lagging members, bounded in entries and bytes. Entries
 * from before a restart have unknown sizes and count as zero bytes; only the entry limit bounds them.
 */
import { type LogIndex, logIndex } from '@leasehold/protocol'
import { REPLICA_LIMITS } from '../limits.js'

export class LogRetention {
  readonly #entriesMax: number
  readonly #bytesMax: number
  /** Ring buffer of cumulative entry sizes, indexed by log index modulo its length. */
  readonly #totals: Float64Array
  #total = 0
  #first: number
  #last: number

  constructor(
    firstIndex: LogIndex,
    lastIndex: LogIndex,
    entriesMax: number = REPLICA_LIMITS.tailEntries,
    bytesMax: number = REPLICA_LIMITS.tailBytes,
  ) {
    this.#entriesMax = entriesMax
    this.#bytesMax = bytesMax
    this.#totals = new Float64Array(entriesMax + 2)
    this.#first = Math.max(firstIndex, lastIndex - entriesMax + 1)
    this.#last = lastIndex
  }

  /** Entries must be added in order. */
  add(index: LogIndex, bytes: number): void {
    this.#last = index
    this.#total += bytes
    this.#totals[index % this.#totals.length] = this.#total
    while (this.#last - this.#first + 1 > this.#entriesMax || this.#retainedBytes() > this.#bytesMax) this.#first++
  }

  /** The last index that may be trimmed. Never above `checkpoint`. */
  trimmable(checkpoint: LogIndex): LogIndex {
    return logIndex(Math.min(this.#first - 1, checkpoint))
  }

  #retainedBytes(): number {
    return this.#first > this.#last ? 0 : this.#total - this.#totals[(this.#first - 1) % this.#totals.length]!
  }
}
