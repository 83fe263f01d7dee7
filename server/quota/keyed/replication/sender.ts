/**
 * Produces the stream of bucket updates for other members. The stream is divided into rounds. A round starts with a
 * progress message of count 0. It then carries a full sync, spread over as many ticks as needed, and all changes for
 * as long as it lasts. Each tick ends with a progress message, from which the receiver detects lost messages.
 */

import { QUOTA_LIMITS as L } from '../../limits.js'
import { encodeKeyMessage, KEY_MESSAGE } from '../messages.js'
import { type KeyBuckets, type KeyRows, rowBytes } from '../store/bucket-store.js'
import { MARK } from '../store/gcra-table.js'

const countOf = (all: readonly KeyRows[]): number =>
  all.reduce((sum, { rows, width }) => sum + rows.length / rowBytes(width), 0)

export class BucketSender {
  readonly #buckets: KeyBuckets
  #round = 0
  #messages = 0
  /** True until all buckets of this round's full sync have been sent. */
  #syncing = false
  /** Set to start a new round, and with it a full sync, at the next tick. */
  anew = true

  constructor(buckets: KeyBuckets) {
    this.#buckets = buckets
  }

  /** Returns the messages of one tick, in the order in which they must be sent. */
  turn(nowMs: number): readonly Uint8Array[] {
    const first = this.anew ? [this.#startRound()] : []
    const rows = this.#drainRows(nowMs)
    const names = this.#buckets.settled.changes(L.keyRowsPerTurn)
    const messages = [...rows.flatMap((one) => this.#encodeRows(one)), ...this.#encodeDedup(names)]
    this.#messages += messages.length
    return [...first, ...messages, this.#encodeProgress(!this.#syncing && names.length < L.keyRowsPerTurn)]
  }

  #startRound(): Uint8Array {
    const buckets = this.#buckets
    buckets.remark(MARK.anew)
    buckets.settled.remark()
    this.anew = false
    this.#syncing = true
    this.#round = Math.max(this.#round + 1, buckets.edition)
    this.#messages = 0
    return this.#encodeProgress(false)
  }

  #encodeProgress(whole: boolean): Uint8Array {
    const { edition } = this.#buckets
    return encodeKeyMessage({ kind: KEY_MESSAGE.sum, round: this.#round, messages: this.#messages, edition, whole })
  }

  /** Changes go before the full sync, so a long sync does not add to what a leader change can lose. */
  #drainRows(nowMs: number): readonly KeyRows[] {
    const changed = this.#buckets.changes(MARK.members, L.keyRowsPerTurn, L.keySoonMs, nowMs)
    const room = L.keyRowsPerTurn - countOf(changed)
    if (!this.#syncing || room <= 0) return changed
    const again = this.#buckets.changes(MARK.anew, room, L.keySoonMs, nowMs)
    this.#syncing = countOf(again) >= room
    return [...changed, ...again]
  }

  /** Adjustment IDs are sent in the same tick as the changed buckets, so a follower normally gets both or neither. */
  #encodeDedup(names: readonly number[]): readonly Uint8Array[] {
    const { secret } = this.#buckets
    const most = L.keyRowsBytes / 8
    return Array.from({ length: Math.ceil(names.length / most) }, (_, part) =>
      encodeKeyMessage({ kind: KEY_MESSAGE.dedup, secret, names: names.slice(part * most, (part + 1) * most) }),
    )
  }

  #encodeRows(all: KeyRows): readonly Uint8Array[] {
    const { secret } = this.#buckets
    const most = Math.floor(L.keyRowsBytes / rowBytes(all.width)) * rowBytes(all.width)
    return Array.from({ length: Math.ceil(all.rows.length / most) }, (_, part) => {
      const rows = all.rows.subarray(part * most, (part + 1) * most)
      return encodeKeyMessage({ kind: KEY_MESSAGE.buckets, secret, ...all, rows })
    })
  }
}
