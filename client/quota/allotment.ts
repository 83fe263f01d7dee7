/** Quota tokens that a member has granted to this client in advance. They expire, measured by the local clocks. */

import type { Timeline } from '../time/clocks.js'
import { type Mark, validityMs } from '../time/validity.js'

/** Invariant: granted = left + spent + returned. */
export class Allotment {
  /** The member's id for the allotment. */
  readonly number: number
  /** The generation of the connection that it arrived on. No other member knows the allotment. */
  readonly connection: number
  left = 0
  spent = 0
  returned = 0
  #granted = 0
  #mark: Mark
  #validityMs = 0

  constructor(number: number, connection: number, mark: Mark) {
    this.number = number
    this.connection = connection
    this.#mark = mark
  }

  /**
   * Applies a reply to a request sent after `mark`. `tokens` is the cumulative total, and `validForMs` applies to all
   * of it. Returns the number of tokens added.
   */
  granted(tokens: number, validForMs: number, drift: number, mark: Mark): number {
    const added = Math.max(0, tokens - this.#granted)
    this.left += added
    this.#granted += added
    this.#mark = mark
    this.#validityMs = validityMs(validForMs, drift)
    return added
  }

  /** False once it has expired, or if the elapsed time is unknown, as after a suspend. Unspent tokens are then lost. */
  isValid(timeline: Timeline): boolean {
    return timeline.leftMs(this.#mark, this.#validityMs) > 0
  }

  /** Time until it expires. */
  leftMs(timeline: Timeline): number {
    return Math.max(0, timeline.leftMs(this.#mark, this.#validityMs))
  }

  /** The caller must have checked that enough are left. */
  spend(tokens: number): void {
    this.left -= tokens
    this.spent += tokens
  }

  /** Undoes spending that has not been reported yet. Returns the number of tokens restored. */
  giveBack(tokens: number, reported: number): number {
    const back = Math.min(tokens, this.spent - reported)
    this.spent -= back
    this.left += back
    return back
  }

  /** Marks all unspent tokens beyond `keep` as returned to the cluster. They cannot be spent afterwards. */
  returnUnused(keep = 0): void {
    const back = Math.max(0, this.left - keep)
    this.returned += back
    this.left -= back
  }
}
