/** The wall clock of one member, which a preload shifts. The machine's clock is never changed. */
import { renameSync, writeFileSync } from 'node:fs'

const PRELOAD = new URL('./wall-clock.child.js', import.meta.url).href
const YEAR_MS = 365 * 86_400_000
const JUMP_EVERY_MS_MAX = 4_000

/** The shift at which a month, and so a day and a minute, ends in `ms`. */
export function shiftToEndOfMonth(ms: number): number {
  const now = new Date()
  return Date.UTC(now.getUTCFullYear(), now.getUTCMonth() + 1) - now.getTime() - Math.round(ms)
}

export class WallClock {
  readonly nodeFlags = ['--import', PRELOAD]
  readonly env: Readonly<Record<string, string>>
  readonly #file: string
  readonly #correctShiftMs: number
  #years = 0
  #timer: NodeJS.Timeout | undefined

  /** `correctShiftMs` is the shift of true time in this scenario. */
  constructor(file: string, correctShiftMs: number) {
    this.env = { CHAOS_CLOCK_FILE: file }
    this.#file = file
    this.#correctShiftMs = correctShiftMs
    this.#write()
  }

  /** Jumps between a year behind, correct and a year ahead, until `stopJumping`. */
  keepJumping(random: () => number): void {
    this.#years = [-1, 0, 1].filter((years) => years !== this.#years)[Math.floor(2 * random())]!
    this.#write()
    this.#timer = setTimeout(() => this.keepJumping(random), random() * JUMP_EVERY_MS_MAX)
  }

  /** Leaves the clock as it is. */
  stopJumping(): void {
    clearTimeout(this.#timer)
  }

  #write(): void {
    writeFileSync(`${this.#file}.new`, String(this.#correctShiftMs + this.#years * YEAR_MS))
    renameSync(`${this.#file}.new`, this.#file)
  }
}
