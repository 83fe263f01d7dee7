/**
 * Leadership transfer (Ongaro's thesis, 3.10): the leader brings the target up to date, then sends it TimeoutNow. The
 * transfer is aborted if the target has not taken over within an election timeout.
 */
import type { PeerId } from '@leasehold/protocol'
import type { Node } from './node.js'
import type { ProgressTracker } from './progress-tracker.js'
import { type LogEntry, MESSAGE } from './types.js'

export class Handover<E extends LogEntry> {
  readonly #node: Node<E>
  readonly #tracker: ProgressTracker<E>
  #target: PeerId | null = null
  #deadlineTick = 0
  #timeoutNowSent = false

  constructor(node: Node<E>, cohort: ProgressTracker<E>) {
    this.#node = node
    this.#tracker = cohort
  }

  /** While this is true, nothing should be proposed: the target would have to catch up again. */
  get underWay(): boolean {
    return this.#target !== null
  }

  begin(to: PeerId, nowTick: number): boolean {
    if (this.#target !== null) return this.#target === to
    const progress = this.#tracker.get(to)
    const able = progress?.linked && progress.state === 'replicate' && this.#node.membership.stays(to)
    if (!able) return false
    this.#target = to
    this.#deadlineTick = nowTick + this.#node.limits.electionTicksMin
    this.#timeoutNowSent = false
    this.proceed()
    return true
  }

  /** Sends TimeoutNow, once, when the target has the whole log. */
  proceed(): void {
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
  lost(peer: PeerId): void {
    if (this.#target === peer) this.#target = null
  }

  reconfigured(): void {
    if (this.#target !== null && !this.#node.membership.stays(this.#target)) this.#target = null
  }
}
