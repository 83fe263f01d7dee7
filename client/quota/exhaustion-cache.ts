/**
 * What is known here of a quota that is used up: what is not to be had, and until when. Tokens may come back earlier than they flow in, since
 * somebody did not use his; so whoever goes on wanting some asks again now and then.
 */

const POLL_MS = 1_000
/** For this long an answer is trusted to reject a take without asking again. */
const CURRENT_MS = 250

export class ExhaustionCache {
  #untilMs = 0
  /** So many were refused; fewer may be there all the same. */
  #tokens = 1
  #pollMs = 0
  #updatedMs = Number.NEGATIVE_INFINITY

  /** By a member's answer: whoever wants so many may come back after this. 0: there was enough. `final`: see isCurrent. */
  update(tokens: number, retryAfterMs: number, final: boolean, nowMs: number): void {
    this.#updatedMs = final ? nowMs : Number.NEGATIVE_INFINITY
    this.#tokens = tokens
    this.#untilMs = nowMs + retryAfterMs
    this.#pollMs = nowMs + Math.min(retryAfterMs, POLL_MS)
  }

  /** Whether a take may be rejected on the last answer: it is recent, and joining the member's queue would not give a better one. */
  isCurrent(nowMs: number): boolean {
    return nowMs - this.#updatedMs < CURRENT_MS
  }

  /** Until there may be so many; 0: there may be now. */
  leftMs(tokens: number, nowMs: number): number {
    return tokens < this.#tokens ? 0 : Math.max(0, this.#untilMs - nowMs)
  }

  /** When it is time to ask for so many. */
  nextRequestMs(tokens: number, nowMs: number): number {
    return this.leftMs(tokens, nowMs) === 0 ? nowMs : Math.max(nowMs, this.#pollMs)
  }
}
