/**
 * Applies the bucket updates of a BucketSender. A local bucket that a complete full sync does not mention is full: it
 * was reset while this member was disconnected. After a gap in a round, the receiver must neither draw that conclusion
 * nor advance the copy's version.
 */
import type { PeerId, QuotaView } from '@leasehold/protocol'
import { QUOTA_LIMITS as L } from '../../limits.js'
import type { BucketsMessage, DedupMessage, ProgressMessage } from '../messages.js'
import type { BucketStore } from '../store/bucket-store.js'

export class BucketReceiver {
  readonly #buckets: BucketStore
  /** The current round, with the number of messages received in it. Null if its start was missed. */
  #round: { readonly from: PeerId; readonly number: number; messages: number; complete: boolean } | null = null
  /** When the copy was last known to be complete. */
  #currentMs = Number.NEGATIVE_INFINITY
  /** When the last progress message arrived. */
  lastProgressMs = Number.NEGATIVE_INFINITY

  constructor(buckets: BucketStore) {
    this.#buckets = buckets
  }

  /** Whether the copy was known to be complete within the last `keyPeerTimeoutMs`. */
  isCurrent(nowMs: number): boolean {
    return nowMs - this.#currentMs < L.keyPeerTimeoutMs
  }

  handleRows(message: BucketsMessage, view: QuotaView, nowMs: number): void {
    this.#buckets.adoptSecret(message.secret)
    this.#buckets.applyRows(message, view, 0, nowMs)
    if (this.#round !== null) this.#round.messages++
  }

  handleDedup({ secret, ids }: DedupMessage, nowMs: number): void {
    this.#buckets.adoptSecret(secret)
    for (const id of ids) this.#buckets.dedup.insert(id, nowMs)
    if (this.#round !== null) this.#round.messages++
  }

  /** Returns false if a message of the round was missed, in which case the caller must request a full sync. */
  handleProgress(
    from: PeerId,
    { round: number, messages, copyVersion, complete }: ProgressMessage,
    nowMs: number,
  ): boolean {
    this.lastProgressMs = nowMs
    if (this.#round?.from !== from || this.#round.number !== number) {
      this.#round = messages === 0 ? { from, number, messages, complete: false } : null
      if (this.#round !== null) this.#buckets.markUnconfirmed()
    }
    const round = this.#round
    if (round?.messages !== messages) {
      this.#currentMs = Number.NEGATIVE_INFINITY
      return false
    }
    if (complete && !round.complete) {
      round.complete = true
      this.#buckets.resetUnconfirmed(nowMs)
    }
    // A copy that was complete before this round needs only the changes, not the rest of the full sync.
    if (round.complete || this.isCurrent(nowMs)) {
      this.#currentMs = nowMs
      this.#buckets.copyVersion = copyVersion
    }
    return true
  }
}
