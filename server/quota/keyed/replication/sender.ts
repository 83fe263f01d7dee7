/**
 * Tells buckets to other members, in rounds. A round begins with a sum of nothing. It tells everything once, a bounded part in each turn, and what has
 * changed for as long as it lasts. Each turn ends with a sum, by which receiver.ts sees whether it has missed a word.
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
  /** Some of what this round is to tell has not been told yet. */
  #retells = false
  /** The next turn begins a round. */
  anew = true

  constructor(buckets: KeyBuckets) {
    this.#buckets = buckets
  }

  /** The messages of one turn, in order. */
  turn(nowMs: number): readonly Uint8Array[] {
    const first = this.anew ? [this.#begin()] : []
    const rows = this.#rows(nowMs)
    const names = this.#buckets.settled.changes(L.keyRowsPerTurn)
    const messages = [...rows.flatMap((one) => this.#parts(one)), ...this.#settled(names)]
    this.#messages += messages.length
    return [...first, ...messages, this.#sum(!this.#retells && names.length < L.keyRowsPerTurn)]
  }

  #begin(): Uint8Array {
    const buckets = this.#buckets
    buckets.remark(MARK.anew)
    buckets.settled.remark()
    this.anew = false
    this.#retells = true
    this.#round = Math.max(this.#round + 1, buckets.edition)
    this.#messages = 0
    return this.#sum(false)
  }

  #sum(whole: boolean): Uint8Array {
    const { edition } = this.#buckets
    return encodeKeyMessage({ kind: KEY_MESSAGE.sum, round: this.#round, messages: this.#messages, edition, whole })
  }

  /** What has just changed goes first: so the next leader lacks a second of it at most, however much there is to be told again. */
  #rows(nowMs: number): readonly KeyRows[] {
    const changed = this.#buckets.changes(MARK.members, L.keyRowsPerTurn, L.keySoonMs, nowMs)
    const room = L.keyRowsPerTurn - countOf(changed)
    if (!this.#retells || room <= 0) return changed
    const again = this.#buckets.changes(MARK.anew, room, L.keySoonMs, nowMs)
    this.#retells = countOf(again) >= room
    return [...changed, ...again]
  }

  /** Together with the buckets that they changed: so a change is known with what it did, or not at all. */
  #settled(names: readonly number[]): readonly Uint8Array[] {
    const { secret } = this.#buckets
    const most = L.keyRowsBytes / 8
    return Array.from({ length: Math.ceil(names.length / most) }, (_, part) =>
      encodeKeyMessage({ kind: KEY_MESSAGE.dedup, secret, names: names.slice(part * most, (part + 1) * most) }),
    )
  }

  #parts(all: KeyRows): readonly Uint8Array[] {
    const { secret } = this.#buckets
    const most = Math.floor(L.keyRowsBytes / rowBytes(all.width)) * rowBytes(all.width)
    return Array.from({ length: Math.ceil(all.rows.length / most) }, (_, part) => {
      const rows = all.rows.subarray(part * most, (part + 1) * most)
      return encodeKeyMessage({ kind: KEY_MESSAGE.buckets, secret, ...all, rows })
    })
  }
}
