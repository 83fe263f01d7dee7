/**
 * Timers stand still while a machine sleeps, and know nothing of a clock that leaps. So as long as somebody waits for the end of a
 * grant, one look now and then, for all grants of the client, finds out whether it has come meanwhile.
 * Never sends anything, never keeps a process alive, and rests while nobody waits.
 */

import type { Clocks, Timeline, Timer } from '../time/clocks.js'

const LOOK_MS = 250

/** Who waits for a moment that may come sooner than a timer says. */
export interface Waiting {
  /** Time has leapt: it may be over. */
  leapt(): void
}

export class ExpiryPoller {
  readonly #clocks: Clocks
  readonly #timeline: Timeline
  readonly #waiting = new Set<Waiting>()
  #leaps = 0
  #timer: Timer | null = null

  constructor(clocks: Clocks, timeline: Timeline) {
    this.#clocks = clocks
    this.#timeline = timeline
  }

  add(one: Waiting): void {
    if (this.#waiting.size === 0) this.#leaps = this.#timeline.leaps
    this.#waiting.add(one)
    this.#timer ??= this.#clocks.after(LOOK_MS, this.#look)
  }

  delete(one: Waiting): void {
    this.#waiting.delete(one)
    // The timer finds out by itself: who renews a signal's grant often does not set one each time.
  }

  readonly #look = (): void => {
    this.#timer = null
    if (this.#waiting.size === 0) return
    this.#timer = this.#clocks.after(LOOK_MS, this.#look)
    this.#timeline.mark()
    if (this.#timeline.leaps === this.#leaps) return
    this.#leaps = this.#timeline.leaps
    for (const one of [...this.#waiting]) one.leapt()
  }
}
