/**
 * Faults that make links between members slow or flaky. They may overlap, and the defaults are restored when the last
 * one ends.
 */
import { NETWORK_DEFAULTS, type NetworkSettings } from '../../../support/virtual-network.js'
import type { Prng } from '../env/prng.js'

/** Probabilities that a message breaks its link, from occasional breaks to links that barely stay up. */
const BREAK_CHANCES = [0.002, 0.01, 0.05]

export class DegradedLinks {
  readonly #settings: NetworkSettings
  readonly #rng: Prng
  readonly #delays = new Set<NetworkSettings['delayMs']>()
  /** Number of active `makeFlaky` faults. */
  #flakyCount = 0

  constructor(settings: NetworkSettings, rng: Prng) {
    this.#settings = settings
    this.#rng = rng
  }

  /** Slows all links down. If delays overlap, the newest applies. Returns an undo function. */
  delay(): () => void {
    const delay = { usual: this.#rng.between(5, 60), most: this.#rng.between(100, 600) }
    this.#delays.add(delay)
    this.#settings.delayMs = delay
    return () => {
      this.#delays.delete(delay)
      this.#settings.delayMs = [...this.#delays].at(-1) ?? NETWORK_DEFAULTS.delayMs
    }
  }

  /**
   * Lets any message break its link. A prefix of the messages in flight arrives and the rest is lost, so senders must
   * resend on a new link, including messages that arrived but were not answered. Returns an undo function.
   */
  makeFlaky(): () => void {
    this.#settings.breakChance = this.#rng.pick(BREAK_CHANCES)
    this.#flakyCount++
    return () => {
      if (--this.#flakyCount === 0) this.#settings.breakChance = NETWORK_DEFAULTS.breakChance
    }
  }
}
