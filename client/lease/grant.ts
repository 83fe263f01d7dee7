/**
 * The holder's local state of one grant: how long it is valid, and why it ended. `Lease` and `PoolWorker` wrap it. It
 * sends nothing. Invariant: an ended grant never becomes valid again, whatever reply arrives late.
 */

import type { Granted, LossReason, WorkerExit } from '@leasehold/protocol/core'
import { type LeaseholdError, LeaseLostError, lossMessage } from '../errors.js'
import type { RequestOptions } from '../rpc/request.js'
import type { ClockRateMonitor } from '../time/clock-rate-monitor.js'
import type { Timeline } from '../time/clocks.js'
import { type TimerWheel, WheelEntry } from '../time/timer-wheel.js'
import { type Mark, validityMs } from '../time/validity.js'
import { type Context, contextOfShared, NO_CONTEXT } from '../util/context.js'
import type { ExpiryPoller, TimeJumpListener } from './expiry-poller.js'

/** Stalls are named as the cause of an expiry if they took this much of the TTL. */
const STALLED_SHARE = 1 / 3

const KEPT_UNRENEWED = 'A failed transfer stops renewal: call kept.ensure(), or continue in kept.run() with renewFor'

/** Shared by all grants of a client. */
export interface GrantDeps {
  readonly timeline: Timeline
  readonly wheel: TimerWheel
  readonly expiryPoller: ExpiryPoller
  readonly clockRate: ClockRateMonitor
  readonly connections: { readonly generation: number }
  /** Called when the grant first gets a loss signal or listener. */
  onGrantWatched(grant: Grant): void
  /** Called once, when the grant ends. */
  onGrantEnded(grant: Grant): void
}

/** A renewal in flight. */
export interface PendingRenewal {
  wait(): Promise<void>
  abandon(): void
  /** Stops its retries, unless a caller waits for it. Does nothing once it has ended. */
  withdrawUnlessAwaited(): void
}

/** Renews a grant on a timer. */
export interface Renewer {
  /** How much longer it may renew. */
  leftMs(): number
  /** Starts a renewal that is due, without waiting for its timer. Does nothing once it has stopped. */
  checkNow(): void
  /** Why it could not prevent this end, as a sentence for a message, or null if renewals have nothing to do with it. */
  explain(reason: LossReason): string | null
}

/** A release, in flight or complete. Its result is null on success, or the reason why the grant had already ended. */
export interface PendingRelease {
  wait(options: RequestOptions): Promise<LossReason | null>
}

/** How a grant ends. */
interface Ending {
  /** Resolves when the latest transfer has ended in any way. */
  transfer: Promise<void> | null
  /** The copy that the holder got back from its latest failed transfer. */
  kept: Grant | null
  /** A release has begun. */
  released: boolean
  /**
   * `close()` ends a grant locally while the cluster still holds it for running work. This copy, which the application
   * never sees, is renewed, expires and is revoked in its place.
   */
  standIn: Grant | null
  /** Set once `close()` has left the grant to expire under running work. This copy only tells whether it is still valid. */
  abandoned: Pick<Grant, 'usable'> | null
  /** The client releases the grant by itself, after the work of `withLease()`, `lead()` or a partition. */
  followsMainWork: boolean
  warnedAfterClose: boolean
}

export interface GrantInfo {
  readonly name: string
  readonly token: number
  readonly holder: string
  readonly meta: string | null
  readonly ttlMs: number
  /** Set by the first reply, unless the grant is exclusive. */
  readonly shared?: { readonly slot: number; readonly slots: number }
  /** Set for the grant of a pool worker. `name` is then only used in messages. */
  readonly worker?: {
    readonly pool: string
    readonly id: string
    /** How it leaves if its client is closed. */
    readonly exit?: WorkerExit
  }
}

/** The fields that identify a worker's grant in a request. */
export const workerArgs = ({ token, worker }: GrantInfo) => ({ name: worker!.pool, worker: worker!.id, token })

/** Whether the grant has ended, other than by its holder's own release or transfer. */
export const wasLost = ({ lossReason }: Grant): boolean =>
  lossReason !== null && lossReason !== 'released' && lossReason !== 'transferred'

/** Once it has had a loss signal or listener, a grant is in the timer wheel, due at its local expiry. */
export class Grant extends WheelEntry implements TimeJumpListener {
  info: GrantInfo
  readonly #deps: GrantDeps
  #mark: Mark
  #validityMs = 0
  /**
   * Why the grant ended. The error object is created lazily, because most grants end in a release and never need it.
   */
  #ended: LossReason | null = null
  #lost: LeaseLostError | null = null
  /** If stalls of the event loop caused the end, a sentence about them for messages. */
  stallHint: string | null = null
  #loss: AbortController | null = null
  /** Null until the grant is watched. */
  #lossListeners: Set<() => void> | null = null
  /** The acquirer's async context, for the final event. Null if the channel had no subscriber. */
  context: Context | null = null
  /** The async context in which the loss signal aborts. Null until the application has the signal. */
  #lossContext: Context | null = null
  /** The generation of the connection on which the cluster last confirmed the grant. */
  connection = 0
  /** The cluster has confirmed the end, so there is nothing to release. */
  endedOnCluster = false
  #renewal: PendingRenewal | null = null
  /** Called once, when the renewal in flight ends in any way. */
  onRenewalEnded: (() => void) | null = null
  /** Shared with its clones, because a request by any of them ends all. */
  ending: Ending = {
    transfer: null,
    kept: null,
    released: false,
    standIn: null,
    abandoned: null,
    followsMainWork: false,
    warnedAfterClose: false,
  }
  /** `close()` has ended it locally, and releases it once its work has stopped. */
  releasedByClose = false
  /** Set while a handover waits for work whose signal it has aborted, so that the work starts no further step. */
  interruption: LeaseLostError | null = null
  /** The release, in flight or complete. */
  release: PendingRelease | null = null
  /** For `runOnce()`: after the release, the cluster keeps the lease held until this time on the monotonic clock. */
  keepUntilMs: number | null = null
  /** Consecutive failed renewals. */
  failures = 0
  /** The earliest time for the next renewal after a failure, on the monotonic clock. */
  notBeforeMs = 0
  /** The error of the last renewal, if it failed. */
  renewalError: LeaseholdError | null = null
  /** Set while work with `renewFor` runs, and kept if the grant ends meanwhile. */
  renewer: Renewer | null = null
  /** Its expiry under running work has caused a warning. */
  warned = false

  /** A new grant has no validity until `renewed` applies a reply. */
  constructor(deps: GrantDeps, info: GrantInfo, mark: Mark) {
    super()
    this.#deps = deps
    this.info = info
    this.#mark = mark
  }

  get isStandIn(): boolean {
    return this.ending.standIn === this
  }

  /** The renewal in flight. */
  get renewal(): PendingRenewal | null {
    return this.#renewal
  }
  set renewal(renewal: PendingRenewal | null) {
    const { onRenewalEnded } = this
    this.#renewal = renewal
    this.onRenewalEnded = null
    onRenewalEnded?.()
  }

  /** The validity left by the local clocks, in whole milliseconds. If none is left, ends the grant and returns 0. */
  remainingMs(): number {
    if (this.#ended !== null) return 0
    const leftMs = this.#deps.timeline.leftMs(this.#mark, this.#validityMs)
    if (leftMs >= 1) return Math.floor(leftMs)
    this.#endLocally()
    return 0
  }

  /** Whether any validity is left. Unlike `remainingMs` it does not end the grant, which can then still be claimed. */
  get usable(): boolean {
    return this.#ended === null && this.#deps.timeline.leftMs(this.#mark, this.#validityMs) >= 1
  }

  /** Ends a grant whose reply came too late to use. */
  expire(): LeaseLostError {
    this.lose('expired')
    return this.lost!
  }

  get lossReason(): LossReason | null {
    return this.#ended
  }

  /** The error for the loss, the same object for the same reason, or null if the grant has not ended. */
  get lost(): LeaseLostError | null {
    if (this.#ended === null || this.#lost !== null) return this.#lost
    const { name, token } = this.info
    const message = lossMessage(name, token, this.#ended, this.explain(this.#ended))
    this.#lost = new LeaseLostError(name, token, this.#ended, 'yes', message)
    return this.#lost
  }

  /** The cause of this end, as a sentence for a message, or null if no specific cause is known. */
  explain(reason: LossReason): string | null {
    const keptHint = reason === 'expired' && this.ending.kept === this ? KEPT_UNRENEWED : null
    return this.stallHint ?? this.renewer?.explain(reason) ?? keptHint
  }

  /** Applies a successful reply. Validity counts from `sent`, taken before that attempt. Ignored after the end. */
  renewed(sent: Mark, { ttlMs, remainingMs, holder, clusterMs, slot, slots }: Granted): void {
    const { clockRate, timeline } = this.#deps
    const mark = clockRate.answered(sent, clusterMs)
    if (this.#ended !== null) return
    this.#deps.wheel.stalls.watch(ttlMs)
    this.failures = 0
    this.renewalError = null
    this.connection = this.#deps.connections.generation
    if (this.info.ttlMs !== ttlMs) this.info = { ...this.info, ttlMs, holder }
    if (slots > 1 && this.info.shared === undefined) this.info = { ...this.info, shared: { slot, slots } }
    const forMs = validityMs(remainingMs, clockRate.drift)
    // Replies can arrive out of order. Each is a guarantee by itself, so the latest expiry wins.
    if (timeline.leftMs(mark, forMs) <= timeline.leftMs(this.#mark, this.#validityMs)) return
    this.#mark = mark
    this.#validityMs = forMs
  }

  /** Ends the grant locally. The first reason is kept. */
  lose(reason: LossReason): void {
    if (this.#ended !== null) return
    this.#ended = reason
    if (reason === 'expired' || reason === 'unreachable') this.stallHint = this.#explainStalls(reason)
    this.#deps.wheel.clear(this)
    this.#deps.expiryPoller.delete(this)
    this.#deps.onGrantEnded(this)
    this.renewal?.abandon()
    this.renewal = null
    if (this.#loss !== null) (this.#lossContext ?? NO_CONTEXT).runInAsyncScope(() => this.#loss!.abort(this.lost))
    // Even if there is a signal: one that was created by a subscriber to this grant's end calls no listeners.
    this.#callLossListeners()
  }

  /** Ends the grant because the cluster reported its end. */
  markEndedOnCluster(reason: LossReason): void {
    this.endedOnCluster = true
    this.lose(reason)
  }

  /** Corrects the reason of a grant whose release or transfer found it revoked. The notice had not arrived by then. */
  markFoundRevoked(): void {
    if (wasLost(this)) return
    this.#ended = 'revoked'
    this.#lost = null
  }

  /** Aborts when the grant ends, at its local expiry at the latest. The reason is the LeaseLostError. */
  lossSignal(): AbortSignal {
    if (this.#loss === null) {
      const live = this.#watch()
      this.#loss ??= new AbortController()
      // As the signal's first listener, so that whoever sees one of the two notifications finds that the other has begun.
      if (live) this.#loss.signal.addEventListener('abort', () => this.#callLossListeners())
      else this.#loss.abort(this.lost)
    }
    return this.#loss.signal
  }

  /**
   * Like a listener of `lossSignal`, but a release after `removeLossListener` creates no error and dispatches no event.
   * Returns false, and never calls it, if the grant has ended.
   */
  addLossListener(listener: () => void): boolean {
    if (!this.#watch()) return false
    this.#lossListeners!.add(listener)
    return true
  }

  removeLossListener(listener: () => void): void {
    this.#lossListeners?.delete(listener)
  }

  /** `lossSignal` for the application, which adds listeners of its own. */
  sharedLossSignal(): AbortSignal {
    this.#lossContext = contextOfShared(this.#lossContext)
    return this.lossSignal()
  }

  /** A live copy with the same validity, for when the cluster keeps a grant that ends locally. */
  clone(): Grant {
    const grant = new Grant(this.#deps, this.info, this.#mark)
    grant.#validityMs = this.#validityMs
    grant.ending = this.ending
    return grant
  }

  /** Ends the grant at its local expiry, or sets the timer again if a renewal has extended it. */
  override due(): void {
    if (this.remainingMs() > 0) this.#arm()
  }

  timeJumped(): void {
    this.due()
  }

  /** Makes an expiry or a revocation end the grant without a check by its holder. Returns false if it has ended. */
  #watch(): boolean {
    if (this.remainingMs() === 0) return false
    if (this.#lossListeners !== null) return true
    this.#lossListeners = new Set()
    this.#arm()
    this.#deps.onGrantWatched(this)
    return true
  }

  #callLossListeners(): void {
    if (this.#lossListeners === null) return
    for (const listener of this.#lossListeners) {
      this.#lossListeners.delete(listener)
      listener()
    }
  }

  #explainStalls(reason: LossReason): string | null {
    const { totalMs, longestMs } = this.#deps.wheel.stalls.since(this.#mark)
    if (totalMs === 0 || totalMs < this.info.ttlMs * STALLED_SHARE) return null
    const stalls = `The event loop was blocked for at least ${totalMs} ms since the last renewal, and for ${longestMs} ms at once`
    const advice = `keep synchronous steps under ${Math.floor(this.info.ttlMs / 20)} ms (a twentieth of ttl) and await ensure() between them, or use a worker thread`
    // Once `renewFor` has passed, shorter steps alone would not have kept the lease.
    if (this.renewer !== null && this.renewer.leftMs() <= 0)
      return `${this.renewer.explain(reason)}. ${stalls}: ${advice}`
    const failure = this.renewalError === null ? '' : `. The last renewal failed: ${this.renewalError.message}`
    return `${stalls}: ${advice}${failure}`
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

// esbuild renames a class that refers to itself.
Object.defineProperty(Grant, 'name', { value: 'Grant' })
