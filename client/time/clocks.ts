/**
 * The clocks of the library, and the timeline that grants are measured on. Tests and simulations bring their own clocks.
 * Never starts a timer by itself, and no timer keeps a process alive unless it is told to.
 */
import { uptime } from 'node:os'
import {
  CALIBRATION_MS,
  type Calibration,
  type ClockReading,
  DIVERGENCE_MS,
  firstCalibration,
  hasDiverged,
  type Mark,
  recalibrate,
} from './validity.js'

export interface Timer {
  /** Safe to call twice, also after it fired. */
  cancel(): void
  /** Whether this timer keeps the process alive. At first it does not. */
  hold(on: boolean): void
}

export interface Clocks {
  /** Milliseconds with fractions; never goes back; may stand still while the machine sleeps. */
  monotonicMs(): number
  /** Milliseconds since 1970; may jump. */
  wallMs(): number
  /** Milliseconds since the machine started, sleep included; NaN where it cannot be had. Slow to read. */
  uptimeMs(): number
  /** Calls `task` once, after at least `delayMs`. */
  after(delayMs: number, task: () => void): Timer
  /** Calls `task` once what runs now has come to its end, before anything else that has arrived is looked at. */
  next(task: () => void): void
  /** Calls `task` once this turn of the loop has handled what had already arrived. */
  soon(task: () => void): void
}

function readUptimeMs(): number {
  try {
    return Math.round(uptime() * 1_000)
  } catch {
    return Number.NaN
  }
}

const TIMER_MS_MAX = 2 ** 31 - 1
const READ_DELAY_MS_MAX = 5
const READS_MAX = 4

export const systemClocks: Clocks = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
  uptimeMs: readUptimeMs,
  after(delayMs, task) {
    const timer = setTimeout(task, Math.min(Math.max(0, Math.ceil(delayMs)), TIMER_MS_MAX))
    timer.unref()
    return {
      cancel: () => clearTimeout(timer),
      hold: (on) => {
        if (on) timer.ref()
        else timer.unref()
      },
    }
  },
  next(task) {
    queueMicrotask(task)
  },
  soon(task) {
    setImmediate(task)
  },
}

/** Marks moments and tells how much of a validity is left. One per client: all its grants share the account. */
export class Timeline {
  readonly #clocks: Clocks
  #calibration: Calibration | null = null
  // Copies of what the hot path needs, so that a check touches two clocks and a few numbers.
  #offsetMs = 0
  #shiftMs = 0
  /** When it was last noticed, on the monotonic clock, that time had leapt. */
  #jumpedMs = Number.NEGATIVE_INFINITY
  /** Lacked, and too little yet to tell those who wait. */
  #unannouncedMs = 0
  /** Counts what moved the ends of grants: who waits for one looks again. */
  jumps = 0

  constructor(clocks: Clocks) {
    this.#clocks = clocks
  }

  /** Now. Taken before an attempt is sent, it is what the validity of its answer counts from. */
  mark(): Mark {
    const calibration = this.#calibration
    const monotonicMs = this.#clocks.monotonicMs()
    const wallMs = this.#clocks.wallMs()
    if (
      calibration === null ||
      monotonicMs - calibration.monotonicMs > CALIBRATION_MS ||
      hasDiverged(calibration, monotonicMs, wallMs)
    )
      return this.#recalibrate()
    return { monotonicMs, steadyMs: wallMs + this.#shiftMs }
  }

  /** What is left of `validityMs` that began at `mark`; not a number above 0 where it is over, or cannot be told. No allocation. */
  leftMs(mark: Mark, validityMs: number): number {
    const monotonicMs = this.#clocks.monotonicMs()
    const wallMs = this.#clocks.wallMs()
    const gapMs = wallMs - monotonicMs - this.#offsetMs
    if (!(gapMs <= DIVERGENCE_MS && gapMs >= -DIVERGENCE_MS)) return this.#leftAfterDivergence(mark, validityMs)
    const awakeMs = monotonicMs - mark.monotonicMs
    const steadyMs = wallMs + this.#shiftMs - mark.steadyMs
    return validityMs - (awakeMs > steadyMs ? awakeMs : steadyMs)
  }

  /** When, on the monotonic clock, `validityMs` from `mark` will be over if time does not leap meanwhile. */
  endMs(mark: Mark, validityMs: number): number {
    return this.#clocks.monotonicMs() + Math.max(0, this.leftMs(mark, validityMs))
  }

  /** Whether a leap of time ended it (a sleep, a pause, a clock set forward): it was over when that was noticed, and not by the monotonic clock. */
  suspended(mark: Mark, validityMs: number): boolean {
    const awakeMs = this.#jumpedMs - mark.monotonicMs
    if (!(awakeMs >= 0 && awakeMs < validityMs)) return false
    const sinceMs = this.#clocks.monotonicMs() - this.#jumpedMs
    return this.leftMs(mark, validityMs) + sinceMs < 1
  }

  /** So much time has passed that no clock of this machine has shown: at once, or little by little. */
  advance(ms: number, isJump: boolean): void {
    if (this.#calibration === null) return
    this.#calibration = { ...this.#calibration, shiftMs: this.#calibration.shiftMs + ms }
    this.#shiftMs = this.#calibration.shiftMs
    this.#unannouncedMs += ms
    if (this.#unannouncedMs < DIVERGENCE_MS) return
    this.#unannouncedMs = 0
    this.jumps++
    if (isJump) this.#jumpedMs = this.#clocks.monotonicMs()
  }

  #leftAfterDivergence(mark: Mark, validityMs: number): number {
    const now = this.#recalibrate()
    return validityMs - Math.max(now.monotonicMs - mark.monotonicMs, now.steadyMs - mark.steadyMs)
  }

  /** All clocks at one moment. A process that was held up between them tries again: it would find that they have parted. */
  #read(): ClockReading {
    const clocks = this.#clocks
    for (let tries = 1; ; tries++) {
      const reading = { monotonicMs: clocks.monotonicMs(), wallMs: clocks.wallMs(), uptimeMs: clocks.uptimeMs() }
      if (clocks.monotonicMs() - reading.monotonicMs < READ_DELAY_MS_MAX || tries === READS_MAX) return reading
    }
  }

  #recalibrate(): Mark {
    const reading = this.#read()
    const calibration = this.#calibration === null ? firstCalibration(reading) : recalibrate(this.#calibration, reading)
    this.#calibration = calibration
    this.#offsetMs = calibration.wallMs - calibration.monotonicMs
    this.#shiftMs = calibration.shiftMs
    if (calibration.jumpMs > 0) {
      this.#jumpedMs = calibration.monotonicMs
      this.jumps++
    }
    return { monotonicMs: calibration.monotonicMs, steadyMs: calibration.wallMs + calibration.shiftMs }
  }
}
