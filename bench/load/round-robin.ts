/** Round-robin choice of a sender. Units that start in one event-loop iteration share a sender, up to a full frame. */
const FRAME_UNITS_MAX = 32

export class RoundRobin {
  readonly #senders: number
  #current = 0
  #inFrame = 0
  readonly #endFrame = () => {
    this.#inFrame = 0
  }

  constructor(senders: number) {
    this.#senders = senders
  }

  /** Returns the index of the sender for the next unit. */
  next(): number {
    if (this.#inFrame === 0) queueMicrotask(this.#endFrame)
    if (this.#inFrame % FRAME_UNITS_MAX === 0) this.#current = (this.#current + 1) % this.#senders
    this.#inFrame++
    return this.#current
  }
}
