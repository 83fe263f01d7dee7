/**
 * Checks that the client waits for running work before it frees a lease, so that the next holder's work cannot overlap
 * with it. Only a handover may give up waiting, when its `drain` has passed or the lease is lost, and it must report that.
 */
import type { HistoryEvent } from '@leasehold/protocol'
import type { Invariants } from './invariant.js'

export class RunningWorkChecker {
  /** Handovers that began while work was running, and reported that they had waited for it. */
  handoversSeen = 0
  readonly #invariants: Invariants
  /** The number of running pieces of work, by fencing token. */
  readonly #running = new Map<number, number>()
  /** Whether the handover of each fencing token may have given up by now. */
  readonly #mayGiveUp = new Map<number, () => boolean>()
  readonly #freedUnderWork = new Set<number>()

  constructor(invariants: Invariants) {
    this.#invariants = invariants
  }

  /** Records work that the client knows of. Call the result when it has stopped. */
  begin(token: number): () => void {
    const add = (count: number) => void this.#running.set(token, (this.#running.get(token) ?? 0) + count)
    add(1)
    return () => add(-1)
  }

  /** Call the result if the handover reports that all work had stopped. */
  beginHandover(token: number, mayGiveUp: () => boolean): () => void {
    const wasRunning = this.#isRunning(token)
    const earlier = this.#mayGiveUp.get(token)
    this.#mayGiveUp.set(token, () => mayGiveUp() || earlier?.() === true)
    return () => {
      if (wasRunning) this.handoversSeen++
      this.#invariants.check(
        !this.#isRunning(token) && !this.#freedUnderWork.has(token),
        () => `overlapping work: the handover of token ${token} reports that it waited, but it did not`,
      )
    }
  }

  /** Checks a history event when it is first applied. */
  checkEvent({ type, name, token }: HistoryEvent): void {
    if ((type !== 'released' && type !== 'transferred') || !this.#isRunning(token)) return
    this.#freedUnderWork.add(token)
    this.#invariants.check(
      this.#mayGiveUp.get(token)?.() === true,
      () => `overlapping work: ${name} with token ${token} is ${type} while its work is running`,
    )
  }

  #isRunning(token: number): boolean {
    return (this.#running.get(token) ?? 0) > 0
  }
}
