/**
 * Low-disk watermark with hysteresis. LevelDB needs spare space for compaction, and a failed write ends the process.
 * A member therefore rejects space-consuming writes and reports not ready while there is still space for renewals,
 * releases, expirations, trims and checkpoints.
 */

export interface HeadroomLimits {
  /** The disk becomes low when fewer bytes than this are free. */
  readonly lowBytes: number
  /** The disk stops being low at this many free bytes. Must exceed `lowBytes`, to prevent flapping. */
  readonly enoughBytes: number
}

/** The low watermark covers two write buffers of up to 32 MiB, their write-ahead logs, and one compaction. */
export const HEADROOM: HeadroomLimits = { lowBytes: 134_217_728, enoughBytes: 201_326_592 }

export class Headroom {
  readonly #freeBytes: () => Promise<number>
  readonly #limits: HeadroomLimits
  #low = false

  constructor(freeBytes: () => Promise<number>, limits: HeadroomLimits = HEADROOM) {
    if (!(limits.lowBytes >= 0 && limits.enoughBytes > limits.lowBytes)) {
      throw new RangeError('enoughBytes must be more than lowBytes')
    }
    this.#freeBytes = freeBytes
    this.#limits = limits
  }

  /** The result of the last check. False before the first. */
  get low(): boolean {
    return this.#low
  }

  /** Refreshes `low`; call it about once a second. If free space cannot be read, it rejects and `low` is unchanged. */
  async check(): Promise<boolean> {
    const free = await this.#freeBytes()
    this.#low = free < (this.#low ? this.#limits.enoughBytes : this.#limits.lowBytes)
    return this.#low
  }
}
