/**
 * Handles a leader that cannot read data that another member needs: it transfers leadership, waits a bounded time for a
 * successor, and exits. Exiting costs no availability: if no other voter is up to date, nothing can commit anyway.
 *
 * It must not exit if the quorum depends on it. It then keeps running, and offers leadership to each voter at most once
 * per `corruptTransferRetryMs`: a voter that returns leadership is corrupt too, and the two would otherwise pass it
 * back and forth.
 */
import type { PeerId } from '@leasehold/protocol'
import type { Clock, Telemetry } from '../../ports/index.js'
import { LOG_LIMITS } from '../limits.js'
import { chooseSuccessor, isQuorum } from '../status.js'
import type { RaftStatus } from './core/index.js'

interface StepDownDeps {
  readonly clock: Clock
  readonly telemetry: Telemetry
}

export interface StepDownHooks {
  /** Null once the log is closed. */
  status(): RaftStatus | null
  /** False if that voter cannot take over now. */
  transferLeadership(to: PeerId): boolean
  fatal(error: Error): void
}

export class CorruptionStepDown {
  readonly #deps: StepDownDeps
  readonly #hooks: StepDownHooks
  /** The error that started the current step-down, or null if none is in progress. */
  #reason: Error | null = null
  #deadlineMs = 0
  /** The quorum needed this member when it found corruption. Never reset, or corrupt members would restart in turn. */
  #staysUp = false
  /** When each voter was last offered leadership. */
  readonly #offeredMs = new Map<PeerId, number>()

  constructor(deps: StepDownDeps, hooks: StepDownHooks) {
    this.#deps = deps
    this.#hooks = hooks
  }

  /** Data that another member needs cannot be read. Returns whether the process is going to exit. */
  onCorruption(error: unknown): boolean {
    const status = this.#hooks.status()
    if (status === null) return true
    if (this.#reason !== null) return !this.#staysUp
    const { clock, telemetry } = this.#deps
    this.#staysUp ||= isNeededForQuorum(status)
    telemetry.log('error', 'own data damaged', { reason: String(error), goesOn: this.#staysUp })
    this.#reason = error instanceof Error ? error : new Error(String(error))
    this.#deadlineMs = clock.monotonicMs() + LOG_LIMITS.transferMsMax
    this.tick()
    return !this.#staysUp
  }

  tick(): void {
    if (this.#reason === null) return
    const nowMs = this.#deps.clock.monotonicMs()
    const status = this.#hooks.status()
    // Stay until a successor is elected, because it may need this member's vote.
    const succeeded = status === null || (status.role !== 'leader' && status.leader !== null)
    if (!succeeded && nowMs < this.#deadlineMs) this.#offer(status, nowMs)
    else if (this.#staysUp) this.#reason = null
    else this.#hooks.fatal(this.#reason)
  }

  #offer(status: RaftStatus, nowMs: number): void {
    for (const [peer, offeredMs] of this.#offeredMs)
      if (nowMs - offeredMs >= LOG_LIMITS.corruptTransferRetryMs) this.#offeredMs.delete(peer)
    const successor = chooseSuccessor(status, (peer) => !this.#offeredMs.has(peer))
    if (successor !== null && this.#hooks.transferLeadership(successor) && this.#staysUp)
      this.#offeredMs.set(successor, nowMs)
  }
}

/** Whether this member is the leader, and the responsive members form a quorum with it but not without it. */
function isNeededForQuorum({ id, role, configuration, progress }: RaftStatus): boolean {
  if (role !== 'leader') return false
  // A member that is being sent a snapshot is connected, and may just not have answered yet.
  const responsive = new Set(
    progress.filter(({ active, state }) => active || state === 'snapshot').map(({ peer }) => peer),
  )
  // A new leader is still probing the voters that elected it.
  const canCommit = new Set(
    progress.filter(({ active, state }) => active && state !== 'snapshot').map(({ peer }) => peer),
  )
  const hasQuorum = isQuorum(configuration, (peer) => peer === id || canCommit.has(peer))
  return hasQuorum && !isQuorum(configuration, (peer) => responsive.has(peer))
}
