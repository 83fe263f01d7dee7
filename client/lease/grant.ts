/**
 * One grant as its holder knows it: until when it may be used, and why it ended. Pure bookkeeping on the client's
 * timeline; sends nothing. An ended grant never comes back to life, whatever reply comes late.
 */

import type { GrantedFields, LossReason } from '@leasehold/protocol/core'
import { LeaseLostError } from '../errors.js'
import type { RequestOptions } from '../rpc/request.js'
import type { ClockRateMonitor } from '../time/clock-rate-monitor.js'
import type { Timeline } from '../time/clocks.js'
import { type TimerWheel, WheelEntry } from '../time/timer-wheel.js'
import { type Mark, validityMs } from '../time/validity.js'
import type { ExpiryPoller, TimeJumpListener } from './expiry-poller.js'

/** What is the same for all grants of a client. */
export interface GrantDeps {
  readonly timeline: Timeline
  readonly wheel: TimerWheel
  readonly expiryPoller: ExpiryPoller
  readonly clockRate: ClockRateMonitor
  readonly connections: { readonly generation: number }
  /** Called when the grant's loss signal is first requested. */
  onGrantWatched(grant: Grant): void
  /** Called once, when the grant ends. */
  onGrantEnded(grant: Grant): void
}

/** A renewal in flight. */
export interface PendingRenewal {
  wait(): Promise<void>
  abandon(): void
}

/** A release that is in flight or complete. Its result is null on success, or the reason why the grant had already ended. */
export interface PendingRelease {
  wait(options: RequestOptions): Promise<LossReason | null>
}

export interface GrantInfo {
  readonly name: string
  readonly token: number
  readonly holder: string
  readonly meta: string | null
  readonly ttlMs: number
  /** Of what it is the grant, where that is no lease. `name` is for people then. */
  readonly worker?: { readonly pool: string; readonly id: string }
}

/** How requests name it. */
export const grantKey = ({ name, token, worker }: GrantInfo): readonly unknown[] =>
  worker === undefined ? [name, token] : [worker.pool, worker.id, token]

/** In the wheel it stands for its lost signal, at its local end. */
export class Grant extends WheelEntry implements TimeJumpListener {
  info: GrantInfo
  readonly #deps: GrantDeps
  #mark: Mark
  #validityMs = 0
  /** Why it has ended. The error is made when somebody wants it: most grants end by a release, and nobody does. */
  #ended: LossReason | null = null
  #lost: LeaseLostError | null = null
  #loss: AbortController | null = null
  /** The connection, by its number, over which the cluster last said that it is held. */
  connection = 0
  /** The cluster has said that it is over: there is nothing left to give back. */
  endedOnCluster = false
  /** The renewal under way. */
  renewal: PendingRenewal | null = null
  /** Its release: under way, or answered. */
  release: PendingRelease | null = null
  /** Renewals that failed since the last that succeeded. */
  failures = 0
  /** The next renewal is not sent before this moment. */
  notBeforeMs = 0

  /** Not usable before a reply says so: see renewed(). */
  constructor(deps: GrantDeps, info: GrantInfo, mark: Mark) {
    super()
    this.#deps = deps
    this.info = info
    this.#mark = mark
  }

  /** Whole milliseconds for which it may be used, by this process's own clocks; 0 once it has ended. Ends it when its time is over. */
  remainingMs(): number {
    if (this.#ended !== null) return 0
    const leftMs = this.#deps.timeline.leftMs(this.#mark, this.#validityMs)
    if (leftMs >= 1) return Math.floor(leftMs)
    this.#endLocally()
    return 0
  }

  /** Whether anything is left of it. Unlike a check, it ends nothing: for a grant that nobody has seen yet. */
  get usable(): boolean {
    return this.#ended === null && this.#deps.timeline.leftMs(this.#mark, this.#validityMs) >= 1
  }

  /** Its answer came too late to be of use. */
  expire(): LeaseLostError {
    this.lose('expired')
    return this.lost!
  }

  get lossReason(): LossReason | null {
    return this.#ended
  }

  /** The same error each time. */
  get lost(): LeaseLostError | null {
    if (this.#ended !== null) this.#lost ??= new LeaseLostError(this.info.name, this.info.token, this.#ended)
    return this.#lost
  }

  /** A reply gave it more time, counted from before that attempt was sent. Ignored where it has ended. */
  renewed(sent: Mark, [, ttlMs, remainingMs, , holder, clusterMs]: GrantedFields): void {
    const { clockRate, timeline } = this.#deps
    const mark = clockRate.answered(sent, clusterMs)
    if (this.#ended !== null) return
    this.failures = 0
    this.connection = this.#deps.connections.generation
    if (this.info.ttlMs !== ttlMs) this.info = { ...this.info, ttlMs, holder }
    const forMs = validityMs(remainingMs, clockRate.drift)
    // Replies may come out of order; each is a promise of its own, and the longest counts.
    if (timeline.leftMs(mark, forMs) <= timeline.leftMs(this.#mark, this.#validityMs)) return
    this.#mark = mark
    this.#validityMs = forMs
  }

  /** It has ended. The first reason stays. */
  lose(reason: LossReason): void {
    if (this.#ended !== null) return
    this.#ended = reason
    this.#deps.wheel.clear(this)
    this.#deps.expiryPoller.delete(this)
    this.#deps.onGrantEnded(this)
    this.renewal?.abandon()
    this.renewal = null
    this.#loss?.abort(this.lost)
  }

  /** The cluster says that it has ended. */
  markEndedOnCluster(reason: LossReason): void {
    this.endedOnCluster = true
    this.lose(reason)
  }

  /** Fires when the grant ends, at its local end at the latest; the reason is the LeaseLostError. */
  lossSignal(): AbortSignal {
    if (this.#loss === null) {
      this.#loss = new AbortController()
      if (this.remainingMs() > 0) {
        this.#arm()
        this.#deps.onGrantWatched(this)
      } else this.#loss.abort(this.lost)
    }
    return this.#loss.signal
  }

  /** A new object for the same grant, as the cluster has kept it although this one was told to end. */
  clone(): Grant {
    const grant = new Grant(this.#deps, this.info, this.#mark)
    grant.#validityMs = this.#validityMs
    return grant
  }

  /** The local end may have come: or a renewal has moved it. */
  override due(): void {
    if (this.remainingMs() > 0) this.#arm()
  }

  /** The timer knows nothing of it. */
  timeJumped(): void {
    this.due()
  }

  #arm(): void {
    this.#deps.expiryPoller.add(this)
    this.#deps.wheel.set(this, this.#deps.timeline.endMs(this.#mark, this.#validityMs))
  }

  #endLocally(): void {
    const slept = this.#deps.timeline.suspended(this.#mark, this.#validityMs)
    const tried = this.renewal !== null || this.failures > 0
    this.lose(slept ? 'suspended' : tried ? 'unreachable' : 'expired')
  }
}
