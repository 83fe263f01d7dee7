/**
 * The contact to the cluster: which connection is used, and when to go to another member. One connection is used at a time;
 * a move to another member dials while the old one still brings answers, and changes over once the new one has greeted.
 * Never connects before somebody wants it, never dials twice at once, and never uses a member of another cluster.
 */

import {
  ERRORS,
  type ErrorCode,
  type Hello,
  LIMITS,
  type Push,
  type Welcome,
  type WireReply,
} from '@leasehold/protocol/core'
import type { StatsRecorder } from '../stats/recorder.js'
import type { Timer } from '../time/clocks.js'
import { backoffMs, jitter } from '../util/backoff.js'
import { Connection, type ConnectionOwner, type TransportEnvironment } from './connection.js'
import { type Endpoint, type Endpoints, originOf } from './endpoints.js'

/** From the dial to the welcome, while there are endpoints that have not been tried; */
const HANDSHAKE_MS = 1_000
/** and afterwards, when slow may be all that there is. */
const HANDSHAKE_MS_MAX = 3_000
/** Longest pause between two tries to connect: within the time for which a new term ends nothing, so that holders are back in it. */
const BACKOFF_MS_MAX = LIMITS.holdMs
/** Where nobody waits, and pools are watched alone, there may be very many such clients: the pauses are longer, also before the first try. */
const IDLE_BACKOFF_MS_MAX = 15_000
const IDLE_FIRST_MS = 2_000
/** A try without a pause, as after a loss, comes no sooner than this after the last one. */
const IMMEDIATE_RETRY_EVERY_MS = 1_000
/** While somebody waits for what the member has to say by itself, and it says nothing, it is asked this often whether it is there. */
const PING_EVERY_MS = 1_000
/** Nobody is asked who was heard so lately. */
const RECENT_MS = 200
/** Whoever waits for a lease may wait for long: an operator is told that no member can be reached once it has lasted so long. */
const UNREACHABLE_WARNING_MS = 10_000
/** Who stays connected for good looks so often whether the member that it would begin with serves again; or up to twice as seldom. */
const REBALANCE_MS = 300_000
/**
 * A member that keeps refusing as overloaded is left after a random time between `minMs` and `maxMs`, so its clients leave one by
 * one, and the rest stay once it has recovered. Each move multiplies that time by `backoff`, so a cluster that is overloaded
 * everywhere sees few moves.
 */
const MOVE = { minMs: 500, maxMs: 2_000, backoff: 4, movesMax: 3 } as const
/** An overload has ended after this time without a refusal, and the backoff resets after the longer one. */
const OVERLOAD_END_MS = 2_000
const RESET_MS = 60_000
/** A single endpoint may lead to several members. If its member does not serve for 1 to 1.5 times this, it is dialed again. */
const REDIAL_MS = 1_000
/** The jitter of reconnects, of going home and of moves is that of requests with these numbers. */
const CONNECT_REQUEST = 0
const REBALANCE_REQUEST = 1
const MOVE_REQUEST = 2

export interface ConnectionListener {
  opened(welcome: Welcome): void
  replies(replies: readonly WireReply[]): void
  pushes(pushes: readonly Push[]): void
  /** The map or the states of a pool. */
  poolFrame(frame: Uint8Array): void
  /** The connection is gone, or a new one takes its place. Whoever still waits for an answer calls want(). */
  lost(): void
  /** A move came to nothing: the connection that there was is used on. */
  stayed(): void
  /** Whether there still is something to connect for. */
  needsConnection(): boolean
  /** Whether somebody waits for what a member says by itself: the end of a wait, the next event. */
  awaitsPush(): boolean
  /** Nobody would notice for a while if there were no connection: at most pools are watched. */
  isIdle(): boolean
  /** Turned away, and another try would be, too. */
  rejected(code: ErrorCode, detail: string): void
  /** The cluster that this client began with; null before the first greeting. */
  clusterId(): string | null
}

export interface ConnectionManagerDeps {
  readonly environment: TransportEnvironment
  readonly endpoints: Endpoints
  /** Seeds the jitter. */
  readonly seed: number
  readonly hello: () => Hello
  readonly listener: ConnectionListener
  readonly stats: StatsRecorder
}

/**
 * Each state, and what leads out of it:
 *
 *   idle      no connection. want(): dialling, or pausing where one has just failed
 *   pausing   its time is over: dialling, or idle where nobody wants anything any more
 *   dialling  welcomed: open. It fails, or belongs to another cluster: idle
 *   open      its end: idle. leave(), or a ping that finds silence: moving, where there is another member; idle where nobody wants anything
 *             overloaded(), going home, or one endpoint that does not serve: still open, while one spare connection is dialed
 *   moving    still open for answers, while others are dialled, with pauses as above. One welcomes: open there, and the old connection is
 *             dropped. All were tried in vain, or the silent member answers first: open here again. Nobody wants anything any more: idle. The old connection ends: as without it
 *   closed    by close(), out of any other
 *
 * Whenever a connection that was used is gone, and whenever a try without one has failed, the owner hears lost(), and calls want() where
 * somebody still waits.
 */
export class ConnectionManager {
  /** Counts the connections used so far. It identifies the current one, for state that only its member knows. */
  generation = 0
  readonly #deps: ConnectionManagerDeps
  /** Greeted. */
  #current: Connection | null = null
  /** Dialled, and not greeted yet. */
  #dialing: Connection | null = null
  /** The current one is good for answers that are on their way, and for nothing new. */
  #leaving = false
  #closed = false
  /** Connections that failed since one last brought an answer. */
  #failures = 0
  #notBeforeMs = 0
  /** The same, where nobody waits. */
  #idleUntilMs = 0
  #immediateRetryMs = Number.NEGATIVE_INFINITY
  /** Endpoints that a move has tried. */
  #tried = 0
  #keepAlive = false
  #backoffTimer: Timer | null = null
  #backoffEndMs = 0
  #pingTimer: Timer | null = null
  #rebalanceTimer: Timer | null = null
  #jitterCount = 0
  #redialTimer: Timer | null = null
  /** The member has reported that it cannot serve, and has not served since. */
  #unavailable = false
  /** The last OVERLOADED refusal, when to move if they continue, and the moves since the backoff was reset. */
  #overloadedMs = Number.NEGATIVE_INFINITY
  #moveAtMs = 0
  #moves = 0
  #memberId = ''
  #leaderUrl: string | null = null
  #limits: Welcome['limits'] = { ...LIMITS, inFlightMax: 1 }
  #lastUrl = ''
  /** Since when members are tried in vain; null while there is a connection. */
  #unreachableSinceMs: number | null = null
  #lastFailure: string | null = null

  constructor(deps: ConnectionManagerDeps) {
    this.#deps = deps
  }

  /** Whether something new may be sent. */
  get open(): boolean {
    return this.#current !== null && !this.#leaving
  }
  /** What the member asks its clients to keep to. */
  get limits(): Welcome['limits'] {
    return this.#limits
  }
  /** The one that was dialled last. */
  get endpoint(): string {
    return this.#lastUrl
  }

  /** Why there is no connection, for people. */
  get disconnectReason(): string {
    return this.#lastFailure ?? (this.#dialing === null ? 'not connected yet' : `${this.#lastUrl} has not greeted yet`)
  }

  /** The member that is connected to, or null. */
  get connectedEndpoint(): string | null {
    return this.#current?.endpoint.url ?? null
  }

  /** There is something to send: connects unless that is under way. */
  connect(): void {
    if (this.open || this.#closed || this.#dialing !== null) return
    const atMs = this.#deps.listener.isIdle() ? this.#idleUntilMs : this.#notBeforeMs
    if (this.#backoffTimer !== null && atMs >= this.#backoffEndMs) return
    this.#backoffTimer?.cancel()
    this.#backoffTimer = null
    this.#backoffEndMs = atMs
    const waitMs = atMs - this.#nowMs()
    if (waitMs <= 0) {
      this.#dial()
      return
    }
    this.#backoffTimer = this.#deps.environment.clocks.after(waitMs, () => {
      this.#backoffTimer = null
      if (this.#deps.listener.needsConnection()) this.#dial()
    })
  }

  send(frame: Uint8Array): void {
    this.#current?.send(frame)
  }

  /** Whether the connection keeps the process alive. */
  setKeepAlive(on: boolean): void {
    this.#keepAlive = on
    this.#current?.setKeepAlive(on)
    this.#dialing?.setKeepAlive(on)
  }

  /** The member has executed something: it serves. */
  served(): void {
    this.#failures = 0
    if (!this.#leaving) this.#unavailable = false
  }

  /** The member has refused a request as overloaded, or calls still queue up because it did. If that continues, another member is tried. */
  overloaded(): void {
    const nowMs = this.#nowMs()
    const sinceLastMs = nowMs - this.#overloadedMs
    this.#overloadedMs = nowMs
    if (sinceLastMs >= RESET_MS) this.#moves = 0
    if (sinceLastMs < OVERLOAD_END_MS) {
      if (nowMs < this.#moveAtMs || !this.open || this.#dialing !== null) return
      const { endpoint } = this.#current!
      // The only endpoint is the leader's own address, so no other member is behind it.
      if (this.#deps.endpoints.count === 1 && originOf(this.#leaderUrl) === endpoint.url) return
      this.#moves = Math.min(this.#moves + 1, MOVE.movesMax)
      endpoint.failedMs = nowMs
      this.#dialSpare()
    }
    const share = jitter(this.#deps.seed, MOVE_REQUEST, this.#jitterCount++)
    this.#moveAtMs = nowMs + (MOVE.minMs + share * (MOVE.maxMs - MOVE.minMs)) * MOVE.backoff ** this.#moves
  }

  /** An answer is overdue: asks whether anybody is there. */
  probe(): void {
    this.#current?.probe(RECENT_MS)
  }

  /** Somebody waits for what the member says by itself: from now on, silence is looked into. */
  startPinging(): void {
    if (this.#pingTimer !== null || this.#current === null || this.#closed) return
    this.#pingTimer = this.#deps.environment.clocks.after(PING_EVERY_MS, () => {
      this.#pingTimer = null
      if (!this.#deps.listener.awaitsPush()) return
      this.#current?.probe(PING_EVERY_MS)
      this.startPinging()
    })
  }

  /**
   * This client stays connected for good. So it goes home at some time: to the member that it begins with, once that serves again and nothing is under way. Or else
   * whoever was restarted last would have nobody, and the others everybody.
   */
  scheduleRebalance(): void {
    if (this.#rebalanceTimer !== null || this.#closed || this.#deps.endpoints.count === 1) return
    const { seed, environment } = this.#deps
    const waitMs = REBALANCE_MS * (1 + jitter(seed, REBALANCE_REQUEST, this.#jitterCount++))
    this.#rebalanceTimer = environment.clocks.after(waitMs, () => {
      this.#rebalanceTimer = null
      if (!this.#deps.listener.awaitsPush()) return
      this.#rebalance()
      this.scheduleRebalance()
    })
  }

  /** The connection that there is is used until the other one has greeted, or on and on. */
  #rebalance(): void {
    const { endpoints, listener } = this.#deps
    const { endpoint } = this.#current ?? {}
    if (endpoint === undefined || this.#leaving || this.#dialing !== null || !listener.isIdle()) return
    if (endpoints.preferFirst(this.#nowMs(), endpoint)) this.#dialSpare()
  }

  /** One try at another member. The current connection stays in use until that one has greeted. */
  #dialSpare(): void {
    if (this.#closed) return
    this.#tried = this.#deps.endpoints.count
    this.#dial()
  }

  /** A DNS name or a load balancer may lead to another member the next time. */
  #redialLater(): void {
    if (this.#redialTimer !== null || this.#closed) return
    const { listener, seed, environment } = this.#deps
    this.#redialTimer = environment.clocks.after(
      REDIAL_MS * (1 + jitter(seed, MOVE_REQUEST, this.#jitterCount++) / 2),
      () => {
        this.#redialTimer = null
        if (!this.#needsRedial) return
        if (this.#dialing === null && (listener.needsConnection() || listener.awaitsPush())) this.#dialSpare()
        else if (this.#dialing === null) return
        this.#redialLater()
      },
    )
  }

  get #needsRedial(): boolean {
    return this.#current !== null && (this.#unavailable || this.#current.unresponsive)
  }

  /**
   * The member cannot serve now (it shuts down, it has no quorum, it is silent): another one shall. What is under way here may
   * still be answered until then. False if there is only one endpoint: that connection stays in use for now. `leaderUrl`: who would be best, as the member says.
   */
  failOver(reason: string, leaderUrl: string | null = null): boolean {
    if (this.#closed) return false
    const current = this.#current
    this.#unavailable ||= current !== null && !current.unresponsive
    if (this.#deps.endpoints.count === 1) {
      this.#redialLater()
      return false
    }
    if (current === null || this.#leaving) return true
    this.#leaving = true
    this.#tried = 0
    this.#failed(current.endpoint, reason)
    this.#deps.endpoints.hint(leaderUrl ?? this.#leaderUrl)
    if (this.#deps.listener.needsConnection()) this.connect()
    else this.#disconnect(current)
    return true
  }

  /** Safe to call twice. Resolves once the socket is gone, or a second has passed. */
  async close(): Promise<void> {
    this.#closed = true
    this.#backoffTimer?.cancel()
    this.#pingTimer?.cancel()
    this.#rebalanceTimer?.cancel()
    this.#redialTimer?.cancel()
    this.#dialing?.drop()
    await this.#current?.close()
  }

  /** After close(): stops waiting for the member to confirm it. */
  drop(): void {
    this.#current?.drop()
  }

  #nowMs(): number {
    return this.#deps.environment.clocks.monotonicMs()
  }

  #dial(): void {
    const { endpoints, environment, hello } = this.#deps
    const endpoint = endpoints.next(this.#nowMs(), this.#current?.endpoint ?? null)
    // Where others have not been tried, nobody stands in line.
    const spare = this.open
    const soleEndpoint = endpoints.count === 1 && !spare
    const waitsInQueue = soleEndpoint || (!spare && this.#failures >= endpoints.count)
    const policy = { handshakeMs: waitsInQueue ? HANDSHAKE_MS_MAX : HANDSHAKE_MS, waitsInQueue, soleEndpoint }
    this.#lastUrl = endpoint.url
    this.#tried++
    if (this.#current === null) this.#unreachableSinceMs ??= this.#nowMs()
    this.#dialing = new Connection(environment, endpoint, policy, hello, this.#events)
    this.#dialing.setKeepAlive(this.#keepAlive)
  }

  readonly #events: ConnectionOwner = {
    welcomed: (connection, welcome) => this.#welcomed(connection, welcome),
    replies: (replies) => this.#deps.listener.replies(replies),
    pushes: (pushes) => this.#deps.listener.pushes(pushes),
    poolFrame: (frame) => this.#deps.listener.poolFrame(frame),
    unresponsive: (connection) => {
      if (connection === this.#current) this.failOver(`${connection.endpoint.url} does not answer`)
    },
    recovered: (connection) => {
      // It was only slow, and no other member was faster. Moving would send everything in flight a second time.
      if (connection !== this.#current || !this.#leaving || this.#unavailable) return
      this.#dialing?.drop()
      this.#dialing = null
      this.#backoffTimer?.cancel()
      this.#backoffTimer = null
      this.#stay()
    },
    rejected: (code, detail) => {
      if (!ERRORS[code].retryable) this.#deps.listener.rejected(code, detail)
    },
    ended: (connection, reason) => this.#ended(connection, reason),
  }

  #welcomed(connection: Connection, welcome: Welcome): void {
    const clusterId = this.#deps.listener.clusterId()
    if (clusterId !== null && clusterId !== welcome.clusterId) {
      this.#wrongCluster(connection, welcome.clusterId, clusterId)
      return
    }
    const previous = this.#current
    if (connection.endpoint === previous?.endpoint && welcome.memberId === this.#memberId && !this.#needsRedial) {
      // The same member again: changing connections would only repeat what is in flight.
      this.#dialing = null
      connection.drop()
      return
    }
    this.#memberId = welcome.memberId
    this.#unavailable = false
    this.#unreachableSinceMs = null
    this.#current = connection
    this.#dialing = null
    this.#leaving = false
    this.#limits = welcome.limits
    this.#leaderUrl = welcome.leaderUrl
    connection.endpoint.wrongCluster = false
    this.#deps.stats.connection({ endpoint: connection.endpoint.url, state: 'open' })
    if (previous !== null) {
      previous.drop()
      this.#deps.listener.lost()
    }
    this.generation++
    this.#deps.listener.opened(welcome)
    if (this.#deps.listener.awaitsPush()) this.startPinging()
  }

  /** Nothing of one cluster means anything in another one: not a token, not a cursor, not a time. */
  #wrongCluster(connection: Connection, theirs: string, ours: string): void {
    const { endpoint } = connection
    const { endpoints, listener, environment } = this.#deps
    const detail = `${endpoint.url} belongs to cluster ${theirs}; this client began with cluster ${ours}`
    if (!endpoint.wrongCluster) environment.warn?.(detail)
    endpoint.wrongCluster = true
    connection.drop()
    if (endpoints.allInWrongCluster) listener.rejected('WRONG_CLUSTER', detail)
    this.#ended(connection, detail)
  }

  /** Lets go of a connection that nobody wants any more. */
  #disconnect(connection: Connection): void {
    this.#current = null
    this.#leaving = false
    connection.drop()
    this.#deps.listener.lost()
  }

  #ended(connection: Connection, reason: string): void {
    this.#failed(connection.endpoint, reason)
    if (connection === this.#current) {
      this.#current = null
      this.#leaving = false
      this.#deps.endpoints.hint(this.#leaderUrl)
      this.#deps.listener.lost()
      return
    }
    this.#dialing = null
    if (this.#current === null) this.#deps.listener.lost()
    else if (this.#tried >= this.#deps.endpoints.count - 1) this.#stay()
    else if (this.#deps.listener.needsConnection()) this.connect()
    else this.#disconnect(this.#current)
  }

  /** Nobody else would have this client: better here than nowhere. */
  #stay(): void {
    this.#lastUrl = this.#current!.endpoint.url
    if (!this.#leaving) return
    this.#leaving = false
    this.#deps.listener.stayed()
  }

  /** When, and where not, to try next. The first try after a loss comes at once; the pauses between more grow. */
  #failed(endpoint: Endpoint, reason: string): void {
    const nowMs = this.#nowMs()
    endpoint.failedMs = nowMs
    this.#lastFailure = reason
    this.#deps.stats.connection({ endpoint: endpoint.url, state: 'failed', reason })
    this.#failures++
    if (this.#unreachableSinceMs !== null && nowMs - this.#unreachableSinceMs >= UNREACHABLE_WARNING_MS)
      this.#warnUnreachable()
    if (this.#failures === 1 && nowMs - this.#immediateRetryMs >= IMMEDIATE_RETRY_EVERY_MS) {
      this.#immediateRetryMs = nowMs
      this.#notBeforeMs = nowMs
      this.#idleUntilMs = nowMs + IDLE_FIRST_MS * jitter(this.#deps.seed, CONNECT_REQUEST, this.#jitterCount++)
      return
    }
    const attempt = Math.max(1, this.#failures - 1)
    const delayMs = (maxMs: number) => backoffMs(this.#deps.seed, CONNECT_REQUEST, attempt, maxMs)
    this.#notBeforeMs = nowMs + delayMs(BACKOFF_MS_MAX)
    this.#idleUntilMs = nowMs + delayMs(IDLE_BACKOFF_MS_MAX)
  }

  /** Once for each time without a connection. */
  #warnUnreachable(): void {
    this.#unreachableSinceMs = Number.POSITIVE_INFINITY
    this.#deps.environment.warn?.(
      `no member could be reached for ${UNREACHABLE_WARNING_MS / 1_000} s, and it is tried on: ${this.disconnectReason}`,
    )
  }
}
