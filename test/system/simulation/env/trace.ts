/** The trace of a simulation: a hash of all events for comparing runs, and the latest events for failure reports. */

const EVENTS_KEPT = 48

type Field = string | number | null

export class Trace {
  /** Two halves of a running hash. */
  #a = 0x811c9dc5 | 0
  #b = 0x1b873593 | 0
  #count = 0
  readonly #last: (readonly [timeMs: number, what: string, fields: readonly Field[]])[] = []

  get hash(): string {
    return [this.#a, this.#b].map((half) => (half >>> 0).toString(16).padStart(8, '0')).join('')
  }

  mix(value: number): void {
    // Include the fraction, since times are not whole milliseconds.
    const whole = Math.trunc(value)
    const rest = ((value - whole) * 0x4000_0000) | 0
    this.#a = Math.imul(this.#a ^ whole, 0x01000193) ^ (this.#a >>> 15)
    this.#b = Math.imul(this.#b ^ rest ^ this.#a, 0xcc9e2d51 | 0) ^ (this.#b >>> 13)
  }

  text(value: string): void {
    for (let at = 0; at < value.length; at++) this.#a = Math.imul(this.#a ^ value.charCodeAt(at), 0x01000193)
    this.mix(value.length)
  }

  note(timeMs: number, what: string, ...fields: readonly Field[]): void {
    this.mix(timeMs)
    this.text(what)
    for (const field of fields) {
      if (typeof field === 'number') this.mix(field)
      else this.text(field ?? '')
    }
    this.#last[this.#count++ % EVENTS_KEPT] = [timeMs, what, fields]
  }

  /** Returns the latest events, oldest first, one per line. */
  last(count: number = EVENTS_KEPT): string[] {
    const from = Math.max(0, this.#count - Math.min(count, EVENTS_KEPT))
    const lines: string[] = []
    for (let at = from; at < this.#count; at++) {
      const [timeMs, what, fields] = this.#last[at % EVENTS_KEPT]!
      lines.push(`${timeMs.toFixed(3).padStart(12)} ms  ${[what, ...fields].join(' ')}`)
    }
    return lines
  }
}
