/** Whose turn it is. What begins in one turn of the loop goes to the same sender, and shares frames, as far as they go. */
const FRAME_UNITS_MAX = 32

export class Turns {
  readonly #count: number
  #at = 0
  #inFrame = 0
  readonly #turned = () => {
    this.#inFrame = 0
  }

  /** `count`: of senders. */
  constructor(count: number) {
    this.#count = count
  }

  /** The sender of the next unit. */
  next(): number {
    if (this.#inFrame === 0) queueMicrotask(this.#turned)
    if (this.#inFrame % FRAME_UNITS_MAX === 0) this.#at = (this.#at + 1) % this.#count
    this.#inFrame++
    return this.#at
  }
}
