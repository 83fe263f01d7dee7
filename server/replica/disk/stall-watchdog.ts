/**
 * Detects a hung disk by timing the flush in flight: a member that cannot write must stop accepting work. Each tick
 * adds a bounded amount of time, so that a pause of this process is not mistaken for a hang.
 */
import { LOG_LIMITS } from '../../log/index.js'
import { REPLICA_LIMITS } from '../limits.js'

export class StallWatchdog {
  readonly #fatal: (error: Error) => void
  readonly #timeoutScale: number
  #tickedMs: number
  #hungMs = 0
  #fired = false

  constructor(nowMs: number, fatal: (error: Error) => void, timeoutScale: number) {
    this.#tickedMs = nowMs
    this.#timeoutScale = timeoutScale
    this.#fatal = fatal
  }

  /** How long the flush in flight has taken so far. */
  get flushingMs(): number {
    return this.#hungMs
  }

  /** The flush has taken longer than an election timeout: the member is unready. */
  get slow(): boolean {
    return this.#hungMs > this.#timeoutScale * LOG_LIMITS.electionMsMax
  }

  /** The flush has taken long enough that commands should fail instead of waiting for it. */
  get stuck(): boolean {
    return this.#hungMs >= this.#timeoutScale * REPLICA_LIMITS.stuckMsMax
  }

  tick(nowMs: number, flushing: boolean): void {
    const gain = Math.min(Math.max(0, nowMs - this.#tickedMs), LOG_LIMITS.tickElapsedMsMax)
    this.#tickedMs = nowMs
    this.#hungMs = flushing ? this.#hungMs + gain : 0
    if (this.#hungMs < REPLICA_LIMITS.hangMsMax || this.#fired) return
    this.#fired = true
    this.#fatal(new Error(`the disk is not responding: a flush has hung for ${REPLICA_LIMITS.hangMsMax / 1_000} s`))
  }

  /** Called when a flush completes. */
  onFlushed(): void {
    this.#hungMs = 0
  }
}
