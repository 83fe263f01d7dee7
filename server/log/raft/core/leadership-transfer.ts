/**
 * Leadership transfer (Ongaro's thesis, 3.10): the leader brings the target up to date, then sends it TimeoutNow. The
 * transfer is aborted if the target has not taken over within an election timeout.
 */
import type { PeerId } from '@leasehold/protocol'
import type { Node } from './node.js'
import type { ProgressTracker } from './progress-tracker.js'
import { type LogEntry, MESSAGE } from './types.js'

export class LeadershipTransfer<E extends LogEntry> {
  readonly #node: Node<E>
  readonly #tracker: ProgressTracker<E>
  #target: PeerId | null = null
  #deadlineTick = 0
  #timeoutNowSent = false

  constructor(node: Node<E>, tracker: ProgressTracker<E>) {
    this.#node = node
    this.#tracker = tracker
  }

  /** While this is true, nothing should be proposed: the target would have to catch up again. */
  get inProgress(): boolean {
    return this.#target !== null
  }

  start(to: PeerId, nowTick: number): boolean {
    if (this.#target !== null) return this.#target === to
    const progress = this.#tracker.get(to)
    const eligible = progress?.connected && progress.state === 'replicate' && this.#node.membership.isIncomingVoter(to)
    if (!eligible) return false
    this.#target = to
    this.#deadlineTick = nowTick + this.#node.limits.electionTicksMin
    this.#timeoutNowSent = false
    this.maybeSendTimeoutNow()
    return true
  }

  /** Sends TimeoutNow, once, when the target has the whole log. */
  maybeSendTimeoutNow(): void {
    if (this.#target === null || this.#timeoutNowSent) return
    const { outbox, term, log } = this.#node
    if (this.#tracker.get(this.#target)?.match !== log.last) return
    outbox.send(this.#target, { kind: MESSAGE.timeoutNow, term })
    this.#timeoutNowSent = true
  }

  tick(nowTick: number): void {
    if (nowTick >= this.#deadlineTick) this.#target = null
  }

  /** Aborts the transfer if `peer`, which is disconnected or has lost data, is its target. */
  abortIfTarget(peer: PeerId): void {
    if (this.#target === peer) this.#target = null
  }

  reconfigured(): void {
    if (this.#target !== null && !this.#node.membership.isIncomingVoter(this.#target)) this.#target = null
  }
}
