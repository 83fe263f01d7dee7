/**
 * Makes this member's buckets a copy of those that another one tells (sender.ts). A bucket of which a whole round says nothing is full: it was reset
 * while this member was away. Must never take a bucket for full, nor the copy for a newer edition, in a round of which a word was missed.
 */
import type { PeerId, QuotaView } from '@leasehold/protocol'
import { QUOTA_LIMITS as L } from '../../limits.js'
import type { BucketsMessage, SettledMessage, SumMessage } from '../messages.js'
import type { KeyBuckets } from '../store/bucket-store.js'

export class BucketReceiver {
  readonly #buckets: KeyBuckets
  /** The one whose beginning was heard last. */
  #round: { readonly from: PeerId; readonly number: number; messages: number; whole: boolean } | null = null
  /** When the copy was known to lack nothing. */
  #currentMs = Number.NEGATIVE_INFINITY
  /** When the last sum came. */
  heardMs = Number.NEGATIVE_INFINITY

  constructor(buckets: KeyBuckets) {
    this.#buckets = buckets
  }

  /** The copy lacked nothing a moment ago. */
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

  /** False: a word was missed, and everything is to be told again. */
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
    // Who lacked nothing before this round needs only what changes.
    if (round.whole || this.isCurrent(nowMs)) {
      this.#currentMs = nowMs
      this.#buckets.edition = edition
    }
    return true
  }
}
