/**
 * Applies the bucket updates of a BucketSender. A local bucket that a complete full sync does not mention is full: it
 * was reset while this member was disconnected. After a gap in a round, the receiver must neither draw that conclusion
 * nor advance the copy's version.
 */
import type { PeerId, QuotaView } from '@leasehold/protocol'
import { QUOTA_LIMITS as L } from '../../limits.js'
import type { BucketsMessage, SettledMessage, SumMessage } from '../messages.js'
import type { KeyBuckets } from '../store/bucket-store.js'

export class BucketReceiver {
  readonly #buckets: KeyBuckets
  /** The current round, with the number of messages received in it. Null if its start was missed. */
  #round: { readonly from: PeerId; readonly number: number; messages: number; whole: boolean } | null = null
  /** When the copy was last known to be complete. */
  #currentMs = Number.NEGATIVE_INFINITY
  /** When the last progress message arrived. */
  heardMs = Number.NEGATIVE_INFINITY

  constructor(buckets: KeyBuckets) {
    this.#buckets = buckets
  }

  /** Whether the copy was known to be complete within the last `keyPeerTimeoutMs`. */
  isCurrent(nowMs: number): boolean {
    return nowMs - this.#currentMs < L.keySilentMs
  }

  rows(message: BucketsMessage, view: QuotaView, nowMs: number): void {
    this.#buckets.adopt(message.secret)
    this.#buckets.take(message, view, 0, nowMs)
    if (this.#round !== null) this.#round.messages++
  }

  settled({ secret, names }: SettledMessage, nowMs: number): void {
    this.#buckets.adopt(secret)
    for (const name of names) this.#buckets.settled.learn(name, nowMs)
    if (this.#round !== null) this.#round.messages++
  }

  /** Returns false if a message of the round was missed, in which case the caller must request a full sync. */
  sum(from: PeerId, { round: number, messages, edition, whole }: SumMessage, nowMs: number): boolean {
    this.heardMs = nowMs
    if (this.#round?.from !== from || this.#round.number !== number) {
      this.#round = messages === 0 ? { from, number, messages, whole: false } : null
      if (this.#round !== null) this.#buckets.doubt()
    }
    const round = this.#round
    if (round?.messages !== messages) {
      this.#currentMs = Number.NEGATIVE_INFINITY
      return false
    }
    if (whole && !round.whole) {
      round.whole = true
      this.#buckets.fillDoubted(nowMs)
    }
    // A copy that was complete before this round needs only the changes, not the rest of the full sync.
    if (round.whole || this.isCurrent(nowMs)) {
      this.#currentMs = nowMs
      this.#buckets.edition = edition
    }
    return true
  }
}
