/** Lets concurrent cases wait for each other, and then takes one step for all of them. */

export class Barrier<Party> {
  readonly #absent: Set<Party>
  #open!: () => void
  /** Settles as the step does. */
  readonly passed: Promise<void>

  constructor(parties: Iterable<Party>, step: () => Promise<void>) {
    this.#absent = new Set(parties)
    this.passed = new Promise<void>((resolve) => {
      this.#open = resolve
    }).then(step)
    // A party may arrive without waiting.
    this.passed.catch(() => {})
  }

  /** Idempotent. */
  arrive(party: Party): Promise<void> {
    this.#absent.delete(party)
    if (this.#absent.size === 0) this.#open()
    return this.passed
  }
}
