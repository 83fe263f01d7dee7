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
const GREETING_MS = 1_000
/** and afterwards, when slow may be all that there is. */
const GREETING_MS_MAX = 3_000
/** Longest pause between two tries to connect: within the time for which a new term ends nothing, so that holders are back in it. */
const PAUSE_MS_MAX = LIMITS.holdMs
/** Where nobody waits, and pools are watched alone, there may be very many such clients: the pauses are longer, also before the first try. */
const IDLE_PAUSE_MS_MAX = 15_000
const IDLE_FIRST_MS = 2_000
/** A try without a pause, as after a loss, comes no sooner than this after the last one. */
const AT_ONCE_EVERY_MS = 1_000
/** While somebody waits for what the member has to say by itself, and it says nothing, it is asked this often whether it is there. */
const LISTEN_MS = 1_000
/** Nobody is asked who was heard so lately. */
const HEARD_MS = 200
/** Whoever waits for a lease may wait for long: an operator is told that no member can be reached once it has lasted so long. */
const AWAY_MS = 10_000
/** Who stays connected for good looks so often whether the member that it would begin with serves again; or up to twice as seldom. */
const HOME_MS = 300_000
/**
 * A member that keeps refusing as overloaded is left after a random time between `minMs` and `maxMs`, so its clients leave one by
 * one, and the rest stay once it has recovered. Each move multiplies that time by `backoff`, so a cluster that is overloaded
 * everywhere sees few moves.
 */
const MOVE = { minMs: 500, maxMs: 2_000, backoff: 4, movesMax: 3 } as const
/** An overload has ended after this time without a refusal, and the backoff resets after the longer one. */
const CALM_MS = 2_000
const RESET_MS = 60_000
/** A single endpoint may lead to several members. If its member does not serve for 1 to 1.5 times this, it is dialed again. */
const REDIAL_MS = 1_000
/** The jitter of reconnects, of going home and of moves is that of requests with these numbers. */
const CONNECT_REQUEST = 0
const HOME_REQUEST = 1
const MOVE_REQUEST = 2

export interface ContactOwner {
  opened(welcome: Welcome): void
  replies(replies: readonly WireReply[]): void
  pushes(pushes: readonly Push[]): void
  /** The map or the states of a pool. */
  published(frame: Uint8Array): void
  /** The connection is gone, or a new one takes its place. Whoever still waits for an answer calls want(). */
  lost(): void
  /** A move came to nothing: the connection that there was is used on. */
  stayed(): void
  /** Whether there still is something to connect for. */
  wanted(): boolean
  /** Whether somebody waits for what a member says by itself: the end of a wait, the next event. */
  listening(): boolean
  /** Nobody would notice for a while if there were no connection: at most pools are watched. */
  idle(): boolean
  /** Turned away, and another try would be, too. */
  refused(code: ErrorCode, detail: string): void
  /** The cluster that this client began with; null before the first greeting. */
  clusterId(): string | null
}

export interface ContactOptions {
  readonly environment: TransportEnvironment
  readonly endpoints: Endpoints
  /** Seeds the jitter. */
  readonly seed: number
  readonly hello: () => Hello
  readonly owner: ContactOwner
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
  readonly #options: ContactOptions
  /** Greeted. */
  #current: Connection | null = null
  /** Dialled, and not greeted yet. */
  #coming: Connection | null = null
  /** The current one is good for answers that are on their way, and for nothing new. */
  #leaving = false
  #closed = false
  /** Connections that failed since one last brought an answer. */
  #failures = 0
  #notBeforeMs = 0
  /** The same, where nobody waits. */
  #idleUntilMs = 0
  #atOnceMs = Number.NEGATIVE_INFINITY
  /** Endpoints that a move has tried. */
  #tried = 0
  #held = false
  #pause: Timer | null = null
  #pauseEndMs = 0
  #listen: Timer | null = null
  #home: Timer | null = null
  #looks = 0
  #redial: Timer | null = null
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
  #awaySinceMs: number | null = null
  #trouble: string | null = null

  constructor(options: ContactOptions) {
    this.#options = options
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
  get trouble(): string {
    return this.#trouble ?? (this.#coming === null ? 'not connected yet' : `${this.#lastUrl} has not greeted yet`)
  }

  /** The member that is connected to, or null. */
  get used(): string | null {
    return this.#current?.endpoint.url ?? null
  }

  /** There is something to send: connects unless that is under way. */
  want(): void {
    if (this.open || this.#closed || this.#coming !== null) return
    const atMs = this.#options.owner.idle() ? this.#idleUntilMs : this.#notBeforeMs
    if (this.#pause !== null && atMs >= this.#pauseEndMs) return
    this.#pause?.cancel()
    this.#pause = null
    this.#pauseEndMs = atMs
    const waitMs = atMs - this.#nowMs()
    if (waitMs <= 0) {
      this.#dial()
      return
    }
    this.#pause = this.#options.environment.clocks.after(waitMs, () => {
      this.#pause = null
      if (this.#options.owner.wanted()) this.#dial()
    })
  }

  send(frame: Uint8Array): void {
    this.#current?.send(frame)
  }

  /** Whether the connection keeps the process alive. */
  hold(on: boolean): void {
    this.#held = on
    this.#current?.hold(on)
    this.#coming?.hold(on)
  }

  /** The member has executed something: it serves. */
  served(): void {
    this.#failures = 0
    if (!this.#leaving) this.#unavailable = false
  }

  /** The member has refused a request as overloaded, or calls still queue up because it did. If that continues, another member is tried. */
  overloaded(): void {
    const nowMs = this.#nowMs()
    const calmMs = nowMs - this.#overloadedMs
    this.#overloadedMs = nowMs
    if (calmMs >= RESET_MS) this.#moves = 0
    if (calmMs < CALM_MS) {
      if (nowMs < this.#moveAtMs || !this.open || this.#coming !== null) return
      const { endpoint } = this.#current!
      // The only endpoint is the leader's own address, so no other member is behind it.
      if (this.#options.endpoints.count === 1 && originOf(this.#leaderUrl) === endpoint.url) return
      this.#moves = Math.min(this.#moves + 1, MOVE.movesMax)
      endpoint.failedMs = nowMs
      this.#dialSpare()
    }
    const share = jitter(this.#options.seed, MOVE_REQUEST, this.#looks++)
    this.#moveAtMs = nowMs + (MOVE.minMs + share * (MOVE.maxMs - MOVE.minMs)) * MOVE.backoff ** this.#moves
  }

  /** An answer is overdue: asks whether anybody is there. */
  suspect(): void {
    this.#current?.suspect(HEARD_MS)
  }

  /** Somebody waits for what the member says by itself: from now on, silence is looked into. */
  listen(): void {
    if (this.#listen !== null || this.#current === null || this.#closed) return
    this.#listen = this.#options.environment.clocks.after(LISTEN_MS, () => {
      this.#listen = null
      if (!this.#options.owner.listening()) return
      this.#current?.suspect(LISTEN_MS)
      this.listen()
    })
  }

  /**
   * This client stays connected for good. So it goes home at some time: to the member that it begins with, once that serves again and nothing is under way. Or else
   * whoever was restarted last would have nobody, and the others everybody.
   */
  settle(): void {
    if (this.#home !== null || this.#closed || this.#options.endpoints.count === 1) return
    const { seed, environment } = this.#options
    const waitMs = HOME_MS * (1 + jitter(seed, HOME_REQUEST, this.#looks++))
    this.#home = environment.clocks.after(waitMs, () => {
      this.#home = null
      if (!this.#options.owner.listening()) return
      this.#goHome()
      this.settle()
    })
  }

  /** The connection that there is is used until the other one has greeted, or on and on. */
  #goHome(): void {
    const { endpoints, owner } = this.#options
    const { endpoint } = this.#current ?? {}
    if (endpoint === undefined || this.#leaving || this.#coming !== null || !owner.idle()) return
    if (endpoints.home(this.#nowMs(), endpoint)) this.#dialSpare()
  }

  /** One try at another member. The current connection stays in use until that one has greeted. */
  #dialSpare(): void {
    if (this.#closed) return
    this.#tried = this.#options.endpoints.count
    this.#dial()
  }

  /** A DNS name or a load balancer may lead to another member the next time. */
  #redialLater(): void {
    if (this.#redial !== null || this.#closed) return
    const { owner, seed, environment } = this.#options
    this.#redial = environment.clocks.after(REDIAL_MS * (1 + jitter(seed, MOVE_REQUEST, this.#looks++) / 2), () => {
      this.#redial = null
      if (!this.#needsRedial) return
      if (this.#coming === null && (owner.wanted() || owner.listening())) this.#dialSpare()
      else if (this.#coming === null) return
      this.#redialLater()
    })
  }

  get #needsRedial(): boolean {
    return this.#current !== null && (this.#unavailable || this.#current.silent)
  }

  /**
   * The member cannot serve now (it shuts down, it has no quorum, it is silent): another one shall. What is under way here may
   * still be answered until then. False if there is only one endpoint: that connection stays in use for now. `leaderUrl`: who would be best, as the member says.
   */
  leave(why: string, leaderUrl: string | null = null): boolean {
    if (this.#closed) return false
    const current = this.#current
    this.#unavailable ||= current !== null && !current.silent
    if (this.#options.endpoints.count === 1) {
      this.#redialLater()
      return false
    }
    if (current === null || this.#leaving) return true
    this.#leaving = true
    this.#tried = 0
    this.#failed(current.endpoint, why)
    this.#options.endpoints.hint(leaderUrl ?? this.#leaderUrl)
    if (this.#options.owner.wanted()) this.want()
    else this.#let(current)
    return true
  }

  /** Safe to call twice. Resolves once the socket is gone, or a second has passed. */
  async close(): Promise<void> {
    this.#closed = true
    this.#pause?.cancel()
    this.#listen?.cancel()
    this.#home?.cancel()
    this.#redial?.cancel()
    this.#coming?.drop()
    await this.#current?.close()
  }

  /** After close(): stops waiting for the member to confirm it. */
  drop(): void {
    this.#current?.drop()
  }

  #nowMs(): number {
    return this.#options.environment.clocks.monotonicMs()
  }

  #dial(): void {
    const { endpoints, environment, hello } = this.#options
    const endpoint = endpoints.next(this.#nowMs(), this.#current?.endpoint ?? null)
    // Where others have not been tried, nobody stands in line.
    const spare = this.open
    const alone = endpoints.count === 1 && !spare
    const queues = alone || (!spare && this.#failures >= endpoints.count)
    const patience = { greetingMs: queues ? GREETING_MS_MAX : GREETING_MS, queues, alone }
    this.#lastUrl = endpoint.url
    this.#tried++
    if (this.#current === null) this.#awaySinceMs ??= this.#nowMs()
    this.#coming = new Connection(environment, endpoint, patience, hello, this.#events)
    this.#coming.hold(this.#held)
  }

  readonly #events: ConnectionOwner = {
    welcomed: (connection, welcome) => this.#welcomed(connection, welcome),
    replies: (replies) => this.#options.owner.replies(replies),
    pushes: (pushes) => this.#options.owner.pushes(pushes),
    published: (frame) => this.#options.owner.published(frame),
    quiet: (connection) => {
      if (connection === this.#current) this.leave(`${connection.endpoint.url} does not answer`)
    },
    recovered: (connection) => {
      // It was only slow, and no other member was faster. Moving would send everything in flight a second time.
      if (connection !== this.#current || !this.#leaving || this.#unavailable) return
      this.#coming?.drop()
      this.#coming = null
      this.#pause?.cancel()
      this.#pause = null
      this.#stay()
    },
    refused: (code, detail) => {
      if (!ERRORS[code].retryable) this.#options.owner.refused(code, detail)
    },
    ended: (connection, why) => this.#ended(connection, why),
  }

  #welcomed(connection: Connection, welcome: Welcome): void {
    const clusterId = this.#options.owner.clusterId()
    if (clusterId !== null && clusterId !== welcome.clusterId) {
      this.#foreign(connection, welcome.clusterId, clusterId)
      return
    }
    const before = this.#current
    if (connection.endpoint === before?.endpoint && welcome.memberId === this.#memberId && !this.#needsRedial) {
      // The same member again: changing connections would only repeat what is in flight.
      this.#coming = null
      connection.drop()
      return
    }
    this.#memberId = welcome.memberId
    this.#unavailable = false
    this.#awaySinceMs = null
    this.#current = connection
    this.#coming = null
    this.#leaving = false
    this.#limits = welcome.limits
    this.#leaderUrl = welcome.leaderUrl
    connection.endpoint.foreign = false
    this.#options.stats.connection({ endpoint: connection.endpoint.url, state: 'open' })
    if (before !== null) {
      before.drop()
      this.#options.owner.lost()
    }
    this.generation++
    this.#options.owner.opened(welcome)
    if (this.#options.owner.listening()) this.listen()
  }

  /** Nothing of one cluster means anything in another one: not a token, not a cursor, not a time. */
  #foreign(connection: Connection, theirs: string, ours: string): void {
    const { endpoint } = connection
    const { endpoints, owner, environment } = this.#options
    const detail = `${endpoint.url} belongs to cluster ${theirs}; this client began with cluster ${ours}`
    if (!endpoint.foreign) environment.warn?.(detail)
    endpoint.foreign = true
    connection.drop()
    if (endpoints.allForeign) owner.refused('WRONG_CLUSTER', detail)
    this.#ended(connection, detail)
  }

  /** Lets go of a connection that nobody wants any more. */
  #let(connection: Connection): void {
    this.#current = null
    this.#leaving = false
    connection.drop()
    this.#options.owner.lost()
  }

  #ended(connection: Connection, why: string): void {
    this.#failed(connection.endpoint, why)
    if (connection === this.#current) {
      this.#current = null
      this.#leaving = false
      this.#options.endpoints.hint(this.#leaderUrl)
      this.#options.owner.lost()
      return
    }
    this.#coming = null
    if (this.#current === null) this.#options.owner.lost()
    else if (this.#tried >= this.#options.endpoints.count - 1) this.#stay()
    else if (this.#options.owner.wanted()) this.want()
    else this.#let(this.#current)
  }

  /** Nobody else would have this client: better here than nowhere. */
  #stay(): void {
    this.#lastUrl = this.#current!.endpoint.url
    if (!this.#leaving) return
    this.#leaving = false
    this.#options.owner.stayed()
  }

  /** When, and where not, to try next. The first try after a loss comes at once; the pauses between more grow. */
  #failed(endpoint: Endpoint, why: string): void {
    const nowMs = this.#nowMs()
    endpoint.failedMs = nowMs
    this.#trouble = why
    this.#options.stats.connection({ endpoint: endpoint.url, state: 'failed', reason: why })
    this.#failures++
    if (this.#awaySinceMs !== null && nowMs - this.#awaySinceMs >= AWAY_MS) this.#tellAway()
    if (this.#failures === 1 && nowMs - this.#atOnceMs >= AT_ONCE_EVERY_MS) {
      this.#atOnceMs = nowMs
      this.#notBeforeMs = nowMs
      this.#idleUntilMs = nowMs + IDLE_FIRST_MS * jitter(this.#options.seed, CONNECT_REQUEST, this.#looks++)
      return
    }
    const attempt = Math.max(1, this.#failures - 1)
    const pauseMs = (mostMs: number) => backoffMs(this.#options.seed, CONNECT_REQUEST, attempt, mostMs)
    this.#notBeforeMs = nowMs + pauseMs(PAUSE_MS_MAX)
    this.#idleUntilMs = nowMs + pauseMs(IDLE_PAUSE_MS_MAX)
  }

  /** Once for each time without a connection. */
  #tellAway(): void {
    this.#awaySinceMs = Number.POSITIVE_INFINITY
    this.#options.environment.warn?.(
      `no member could be reached for ${AWAY_MS / 1_000} s, and it is tried on: ${this.trouble}`,
    )
  }
}
