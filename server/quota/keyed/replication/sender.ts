/**
 * Produces the stream of bucket updates for other members. The stream is divided into rounds. A round starts with a
 * progress message of count 0. It then carries a full sync, spread over as many ticks as needed, and all changes for
 * as long as it lasts. Each tick ends with a progress message, from which the receiver detects lost messages.
 */

import { QUOTA_LIMITS as L } from '../../limits.js'
import { encodeKeyMessage, KEY_MESSAGE } from '../messages.js'
import { type BucketRows, countRows, rowBytesOf } from '../store/bucket-rows.js'
import type { BucketStore } from '../store/bucket-store.js'
import { MARK } from '../store/gcra-table.js'
import { encodePlans } from '../store/spec-epoch.js'

export class BucketSender {
  readonly #buckets: BucketStore
  #round = 0
  #messages = 0
  /** True until all buckets of this round's full sync have been sent. */
  #syncing = false
  /** Set to start a new round, and with it a full sync, at the next tick. */
  needsFullSync = true

  constructor(buckets: BucketStore) {
    this.#buckets = buckets
  }

  /** Returns the messages of one tick, in the order in which they must be sent. */
  tick(nowMs: number, skipWithinMs: number = L.keyReplicateMsMin): readonly Uint8Array[] {
    const first = this.needsFullSync ? [this.#startRound()] : []
    const rows = this.#drainRows(skipWithinMs, nowMs)
    const ids = this.#buckets.dedup.drainUnsent(L.keyRowsPerTick)
    const messages = [...rows.flatMap((one) => this.#encodeRows(one)), ...this.#encodeDedup(ids)]
    this.#messages += messages.length
    return [...first, ...messages, this.#encodeProgress(!this.#syncing && ids.length < L.keyRowsPerTick)]
  }

  #startRound(): Uint8Array {
    const buckets = this.#buckets
    buckets.markAll(MARK.resync)
    buckets.dedup.markAllUnsent()
    this.needsFullSync = false
    this.#syncing = true
    this.#round = Math.max(this.#round + 1, buckets.copyVersion)
    this.#messages = 0
    return this.#encodeProgress(false)
  }

  #encodeProgress(complete: boolean): Uint8Array {
    const { copyVersion } = this.#buckets
    return encodeKeyMessage({
      kind: KEY_MESSAGE.progress,
      round: this.#round,
      messages: this.#messages,
      copyVersion,
      complete,
    })
  }

  /** Changes go before the full sync, so a long sync does not add to what a leader change can lose. */
  #drainRows(skipWithinMs: number, nowMs: number): readonly BucketRows[] {
    const changed = this.#buckets.drainRows(MARK.replicate, L.keyRowsPerTick, skipWithinMs, nowMs)
    const budget = L.keyRowsPerTick - countRows(changed)
    if (!this.#syncing || budget <= 0) return changed
    const synced = this.#buckets.drainRows(MARK.resync, budget, L.keyReplicateMsMin, nowMs)
    this.#syncing = countRows(synced) >= budget
    return [...changed, ...synced]
  }

  /** Adjustment IDs are sent in the same tick as the changed buckets, so a follower normally gets both or neither. */
  #encodeDedup(ids: readonly number[]): readonly Uint8Array[] {
    const { secret } = this.#buckets
    const chunkSize = L.keyRowsBytes / 8
    return Array.from({ length: Math.ceil(ids.length / chunkSize) }, (_, chunk) =>
      encodeKeyMessage({ kind: KEY_MESSAGE.dedup, secret, ids: ids.slice(chunk * chunkSize, (chunk + 1) * chunkSize) }),
    )
  }

  #encodeRows(all: BucketRows): readonly Uint8Array[] {
    const { secret } = this.#buckets
    const room = L.keyRowsBytes - (all.details === undefined ? 0 : encodePlans(all.details.plans).length)
    const chunkSize = Math.floor(room / rowBytesOf(all)) * rowBytesOf(all)
    return Array.from({ length: Math.ceil(all.rows.length / chunkSize) }, (_, chunk) => {
      const rows = all.rows.subarray(chunk * chunkSize, (chunk + 1) * chunkSize)
      return encodeKeyMessage({ kind: KEY_MESSAGE.buckets, secret, ...all, rows })
    })
  }
}
