/**
 * Whether a credential that is refused may be good again soon. A token is often renewed a moment after its end, and that must not end leaders and
 * watches for good. Who was never let in, or shows what cannot change, is told at once that no waiting helps.
 */
import type { ErrorCode } from '@leasehold/protocol'
import type { Clocks } from '../time/clocks.js'

const HOPE_MS = 60_000

export class AuthRetryWindow {
  readonly #clocks: Clocks
  readonly #renewable: boolean
  /** Null: the last greeting was a welcome. */
  #untilMs: number | null = Number.NEGATIVE_INFINITY

  constructor(clocks: Clocks, renewable: boolean) {
    this.#clocks = clocks
    this.#renewable = renewable
  }

  welcomed(): void {
    this.#untilMs = null
  }

  /** A greeting was refused. */
  mayPass(code: ErrorCode): boolean {
    if (code !== 'UNAUTHENTICATED' || !this.#renewable) return false
    const nowMs = this.#clocks.monotonicMs()
    this.#untilMs ??= nowMs + HOPE_MS
    return nowMs < this.#untilMs
  }
}
