/**
 * Moves a client that acquires leases to the leader, which saves each request a round trip between members.
 *
 * A search first asks a member who leads, in a handshake under another session id. Once the leader has confirmed that
 * it leads, the search opens a spare connection to it, which replaces the current one when no call is pending. It gives
 * up if that handshake takes longer than an acquire at the current member.
 *
 * Invariants: only configured endpoints are dialed. A search has one connection at a time and at most four in all. It
 * never delays or fails a call, and its failure only postpones the next search.
 */

import { type Hello, OP, type Op, type Welcome } from '@leasehold/protocol/core'
import type { Timer } from '../time/clocks.js'
import { jitter } from '../util/backoff.js'
import { NO_CONTEXT } from '../util/context.js'
import {
  Connection,
  type ConnectionOwner,
  HANDSHAKE_MS,
  type TransportEnvironment,
  withOtherSessionId,
} from './connection.js'
import type { Endpoint, Endpoints } from './endpoints.js'

/** Searches start one to two times these delays after their cause, so that clients do not move together. */
const DELAY_MS = {
  /** After the first connection. A short-lived client does not search. */
  first: 1_000,
  /** After a reconnect or a search. It doubles with each search. */
  retry: 5_000,
  /** After the member rejected the client as OVERLOADED. */
  overloaded: 60_000,
  /** The longest retry delay, and the delay once the leader is found: leadership can move without a disconnect. */
  max: 300_000,
} as const
/** How long a spare connection waits for a moment without pending calls. */
const SPARE_MS = 1_000
/** A round trip to the leader that is shorter than this never prevents a move. */
const NEARBY_MS = 25
/** A stand-in request number, for independent jitter. */
const SEARCH_REQUEST = 3

/** Every member does the work for these, so their users stay spread. A move would also forfeit quota allotments. */
const SPREAD_OPS: ReadonlySet<Op> = new Set([OP.take, OP.draw, OP.usageTake, OP.poolWatch, OP.workerJoin])

export interface LeaderFinderDeps {
  readonly environment: TransportEnvironment
  readonly endpoints: Endpoints
  readonly seed: number
  readonly hello: () => Hello
  /** Whether the client has a watch or a queued request, which a move would interrupt. */
  readonly isAttached: () => boolean
  readonly hasCalls: () => boolean
  /** Takes over the spare connection. */
  readonly adopt: (connection: Connection, welcome: Welcome) => void
}

interface Member {
  readonly endpoint: Endpoint
  readonly welcome: Welcome
}

export class LeaderFinder {
  readonly #deps: LeaderFinderDeps
  /** The member that the client last connected to. */
  #current: Member | null = null
  /** The leader, according to the latest handshake. Null if it must be asked for. */
  #leader: Endpoint | null = null
  #connection: Connection | null = null
  /** Set once `#connection` is a spare that has completed its handshake. */
  #spare: { readonly welcome: Welcome; readonly expiry: Timer } | null = null
  #connectedBefore = false
  #spread = false
  /** The round trip of the last acquire that was not queued or resent. */
  #acquireMs = Infinity
  #dueMs = 0
  #overloadEndMs = 0
  #searches = 0
  #searchedMs = 0
  #jitterCount = 0

  constructor(deps: LeaderFinderDeps) {
    this.#deps = deps
  }

  /** The client has started to use this member. */
  connected(endpoint: Endpoint, welcome: Welcome): void {
    this.cancel()
    this.#current = { endpoint, welcome }
    this.#leader = this.#deps.endpoints.find(welcome.leaderUrl)
    if (this.#leader === endpoint) this.#postpone(DELAY_MS.max)
    // A leader under an unknown address means a load balancer, or members that advertise other names.
    else if (this.#leader === null && welcome.leaderUrl !== null) this.#dueMs = Number.POSITIVE_INFINITY
    else this.#postpone(this.#connectedBefore ? this.#retryMs() : DELAY_MS.first)
    this.#connectedBefore = true
  }

  /** Starts a search if one is due. Only acquires do, so a client that just holds leases stays where it is. */
  answered(op: Op, sentMs: number | null, nowMs: number): void {
    if (op === OP.acquire && sentMs !== null) this.#acquireMs = nowMs - sentMs
    this.#spread ||= SPREAD_OPS.has(op)
    if (op !== OP.acquire || this.#spread || nowMs < this.#dueMs || nowMs < this.#overloadEndMs) return
    if (this.#current === null || this.#connection !== null) return
    // A stall would be taken for the current member's latency.
    if (this.#deps.isAttached() || this.#deps.environment.stalls.stepMs > NEARBY_MS) {
      this.#postpone(DELAY_MS.first)
      return
    }
    if (nowMs - this.#searchedMs >= 3 * DELAY_MS.max) this.#searches = 0
    this.#searchedMs = nowMs
    this.#searches++
    this.#postpone(this.#retryMs())
    const { endpoints } = this.#deps
    const first = this.#leader !== null && endpoints.isHealthy(this.#leader, nowMs) ? this.#leader : null
    this.#leader = null
    this.#ask(first ?? this.#current.endpoint, 2)
  }

  /** The client may be about to leave an overloaded leader, and must not return soon. */
  overloaded(nowMs: number): void {
    this.cancel()
    this.#overloadEndMs = nowMs + this.#jittered(DELAY_MS.overloaded)
  }

  /** Switches to the spare connection, if there is one and nothing would have to be resent. */
  switchIfIdle(): void {
    if (this.#spare === null || this.#deps.hasCalls()) return
    if (this.#spread || this.#deps.isAttached()) this.cancel()
    else this.#adopt(this.#spare.welcome)
  }

  /** Ends the search, if any. */
  cancel(): void {
    this.#connection?.drop()
    this.#release()
  }

  /** Asks a member who leads, and follows its answer at most `hops` times. */
  #ask(endpoint: Endpoint, hops: number): void {
    const hello = () => withOtherSessionId(this.#deps.hello())
    this.#dial(endpoint, hello, (welcome) => {
      this.cancel()
      const { endpoints, environment } = this.#deps
      const current = this.#current!
      const leader = endpoints.find(welcome.leaderUrl)
      if (leader === null) return
      if (leader === current.endpoint || (leader === endpoint && welcome.memberId === current.welcome.memberId))
        this.#postpone(DELAY_MS.max)
      else if (leader === endpoint) this.#dialSpare(leader)
      else if (hops > 0 && endpoints.isHealthy(leader, environment.clocks.monotonicMs())) this.#ask(leader, hops - 1)
    })
  }

  #dialSpare(leader: Endpoint): void {
    const { endpoints, environment, hello } = this.#deps
    const monotonicMs = environment.clocks.monotonicMs()
    this.#dial(leader, hello, (welcome) => {
      const roundTripMs = this.#connection!.roundTrips.longestMs - environment.stalls.since({ monotonicMs }).longestMs
      // The address is a load balancer after all, and the member has closed the session's older connection.
      if (welcome.memberId === this.#current!.welcome.memberId) this.#adopt(welcome)
      else if (endpoints.find(welcome.leaderUrl) !== leader) this.cancel()
      else if (roundTripMs > Math.max(this.#acquireMs, NEARBY_MS)) this.cancel()
      else {
        this.#spare = { welcome, expiry: environment.clocks.after(SPARE_MS, () => this.cancel()) }
        this.switchIfIdle()
      }
    })
  }

  /** Calls `welcomed` only for a member of this cluster that is not in an older term. */
  #dial(endpoint: Endpoint, hello: () => Hello, welcomed: (welcome: Welcome) => void): void {
    const { environment } = this.#deps
    const failed = () => {
      endpoint.failedMs = environment.clocks.monotonicMs()
      this.cancel()
    }
    const ignore = () => {}
    const owner: ConnectionOwner = {
      welcomed: (_, welcome) => {
        const { clusterId, term } = this.#current!.welcome
        if (welcome.clusterId === clusterId && welcome.term >= term) welcomed(welcome)
        else failed()
      },
      pushes: (pushes) => pushes.some(([kind]) => kind === 'away') && failed(),
      ended: failed,
      replies: ignore,
      poolFrame: ignore,
      isFailoverCostly: () => false,
      unresponsive: ignore,
      recovered: ignore,
      rejected: ignore,
    }
    const policy = { handshakeMs: HANDSHAKE_MS, waitsInQueue: false, soleEndpoint: false }
    this.#connection = NO_CONTEXT.runInAsyncScope(() => new Connection(environment, endpoint, policy, hello, owner))
  }

  #adopt(welcome: Welcome): void {
    const connection = this.#connection!
    this.#release()
    this.#deps.adopt(connection, welcome)
  }

  #release(): void {
    this.#spare?.expiry.cancel()
    this.#spare = null
    this.#connection = null
  }

  #retryMs(): number {
    return Math.min(DELAY_MS.retry * 2 ** Math.max(0, this.#searches - 1), DELAY_MS.max)
  }

  #postpone(delayMs: number): void {
    this.#dueMs = this.#deps.environment.clocks.monotonicMs() + this.#jittered(delayMs)
  }

  #jittered(delayMs: number): number {
    return delayMs * (1 + jitter(this.#deps.seed, SEARCH_REQUEST, this.#jitterCount++))
  }
}
