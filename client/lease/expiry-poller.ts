/**
 * Timers stand still while a machine sleeps, and know nothing of a clock that leaps. So as long as somebody waits for the end of a
 * grant, one look now and then, for all grants of the client, finds out whether it has come meanwhile.
 * Never sends anything, never keeps a process alive, and rests while nobody waits.
 */

import type { Clocks, Timeline, Timer } from '../time/clocks.js'

const POLL_MS = 250

/** Who waits for a moment that may come sooner than a timer says. */
export interface TimeJumpListener {
  /** Time has leapt: it may be over. */
  timeJumped(): void
}

export class ExpiryPoller {
  readonly #clocks: Clocks
  readonly #timeline: Timeline
  readonly #listeners = new Set<TimeJumpListener>()
  #jumps = 0
  #timer: Timer | null = null

  constructor(clocks: Clocks, timeline: Timeline) {
    this.#clocks = clocks
    this.#timeline = timeline
  }

  add(listener: TimeJumpListener): void {
    if (this.#listeners.size === 0) this.#jumps = this.#timeline.jumps
    this.#listeners.add(listener)
    this.#timer ??= this.#clocks.after(POLL_MS, this.#poll)
  }

  delete(listener: TimeJumpListener): void {
    this.#listeners.delete(listener)
    // The timer finds out by itself: who renews a signal's grant often does not set one each time.
  }

  readonly #poll = (): void => {
    this.#timer = null
    if (this.#listeners.size === 0) return
    this.#timer = this.#clocks.after(POLL_MS, this.#poll)
    this.#timeline.mark()
    if (this.#timeline.jumps === this.#jumps) return
    this.#jumps = this.#timeline.jumps
    for (const listener of [...this.#listeners]) listener.timeJumped()
  }
}
