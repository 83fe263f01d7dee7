/**
 * All sessions of this member: who may open one, who of them is told of a revocation, and one timer for greetings that
 * do not come. Must never let one session's end touch another's.
 */
import { type Hello, LIMITS, RequestReader, type Welcome } from '@leasehold/protocol'
import { AuthContext, type Authenticate, type Intake } from '../intake/index.js'
import type { Clock, Telemetry } from '../ports/index.js'
import type { Publisher } from '../publish/index.js'
import type { Replica } from '../replica/index.js'
import { GoAwayNotifier } from './go-away-notifier.js'
import { SESSION_LIMITS, type SessionLimits } from './limits.js'
import { PausedSessions } from './paused-sessions.js'
import { Session } from './session.js'
import { CLOSE, type Socket } from './socket.js'
import { WatchFeed } from './watch-feed.js'

export interface SessionInfo {
  /** The address at which clients reach the leader; null while it is not known. */
  readonly leaderUrl: string | null
}

export interface SessionsOptions {
  readonly replica: Replica
  readonly intake: Intake
  /** Left out: no pool can be watched here. */
  readonly publisher?: Publisher
  readonly clock: Clock
  readonly telemetry: Telemetry
  readonly info: SessionInfo
  /** Limits to use instead, in tests. */
  readonly limits?: Partial<SessionLimits>
}

export class Sessions {
  readonly replica: Replica
  readonly intake: Intake
  readonly clock: Clock
  readonly telemetry: Telemetry
  readonly limits: SessionLimits
  readonly feed: WatchFeed
  readonly pausedSessions: PausedSessions
  /** One for all: frames are read one after the other, each to its end. */
  readonly reader = new RequestReader()
  readonly #publisher: Publisher | null
  readonly #info: SessionInfo
  readonly #open = new Set<Session>()
  readonly #byId = new Map<string, Session>()
  readonly #byClient = new Map<string, Set<Session>>()
  readonly #away: GoAwayNotifier
  readonly #stops: (() => void)[]
  #welcome: Welcome | null = null
  /** Of keys and roles, when all sessions were last held against them. */
  #edition: symbol | null = null
  #closed = false

  constructor(options: SessionsOptions) {
    this.replica = options.replica
    this.intake = options.intake
    this.clock = options.clock
    this.pausedSessions = new PausedSessions(this.clock)
    this.telemetry = options.telemetry
    this.limits = { ...SESSION_LIMITS, ...options.limits }
    this.#publisher = options.publisher ?? null
    this.#info = options.info
    this.feed = new WatchFeed(options.replica, options.telemetry, this.limits)
    this.#away = new GoAwayNotifier({
      replica: options.replica,
      awayAfterMs: this.limits.awayAfterMs,
      sessions: () => this.#byId.values(),
      leaderUrl: () => options.info.leaderUrl,
    })
    this.#stops = [
      options.clock.every(this.limits.pollMs, () => this.#look()),
      options.clock.every(this.limits.tickMs, () => this.#tick()),
      options.replica.onRevoked((principal, name, token, reason) => {
        // `name` is that of a lease, or of the pool of a worker.
        for (const session of this.#byClient.get(principal) ?? [])
          if (session.auth!.may('lease:hold', name) || session.auth!.may('pool:join', name))
            session.push([['ended', name, token, reason]])
      }),
    ]
  }

  /** Throws where these sessions were made without one. */
  get publisher(): Publisher {
    if (this.#publisher === null) throw new Error('nothing is published here')
    return this.#publisher
  }

  get count(): number {
    return this.#open.size
  }

  /** Takes a connection over. One that is not welcome is told so and closed at once. Without `identify` it is good while access is off. */
  accept(socket: Socket, authenticate: Authenticate = (_, name) => new AuthContext(this.replica, name)): Session {
    const session = new Session(this, socket, this.clock.monotonicMs(), authenticate)
    this.#open.add(session)
    if (this.#closed || this.intake.draining)
      session.reject('SHUTTING_DOWN', 'this member is shutting down', CLOSE.goingAway)
    else if (this.#open.size > this.limits.sessionsMax) {
      this.telemetry.connectionRefused('sessions')
      session.reject('LIMIT_REACHED', `at most ${this.limits.sessionsMax} sessions`, CLOSE.tryAgainLater)
    }
    this.#gauge()
    return session
  }

  /** What a client is told once it has greeted. Thousands may greet at once: all but the time is put together anew with each look. */
  welcome(): Welcome {
    this.#welcome ??= this.#newWelcome()
    return { ...this.#welcome, clusterMs: this.replica.state.timeMs }
  }

  #newWelcome(): Welcome {
    const { clusterId, memberId, term, clusterMs } = this.replica.status
    return {
      clusterId,
      memberId,
      term,
      leaderUrl: this.#info.leaderUrl,
      clusterMs,
      limits: {
        frameBytesMax: LIMITS.frameBytesMax,
        frameRequestsMax: LIMITS.frameRequestsMax,
        inFlightMax: this.intake.limits.inFlightPerSessionMax,
      },
    }
  }

  /** This member goes: all are told, so that they move before anything is refused. What is under way is still answered. */
  drain(): void {
    this.#away.notify('SHUTTING_DOWN', 'this member is shutting down')
  }

  /** Says goodbye to all of them. Safe to call twice. */
  close(): void {
    if (this.#closed) return
    this.#closed = true
    for (const stop of this.#stops) stop()
    for (const session of [...this.#open]) session.close(CLOSE.goingAway, 'shutting down')
    this.feed.close()
  }

  // for sessions

  /** A session has its name. An older connection of the same session gives way: its waiters go over to the retries. */
  register(session: Session, hello: Hello, auth: AuthContext): void {
    const id = sessionKey(hello, auth)
    this.#byId.get(id)?.close(CLOSE.policy, 'the session goes on on a newer connection')
    this.#byId.set(id, session)
    for (const name of holderNames(hello, auth))
      this.#byClient.set(name, (this.#byClient.get(name) ?? new Set()).add(session))
  }

  unregister(session: Session): void {
    this.#open.delete(session)
    const { hello, auth } = session
    if (hello !== null && auth !== null) {
      const id = sessionKey(hello, auth)
      if (this.#byId.get(id) === session) this.#byId.delete(id)
      for (const name of holderNames(hello, auth)) {
        const named = this.#byClient.get(name)
        named?.delete(session)
        if (named?.size === 0) this.#byClient.delete(name)
      }
    }
    this.#gauge()
  }

  #look(): void {
    this.#welcome = null
    if (this.replica.state.access.edition !== this.#edition) this.#review()
    if (!this.intake.draining) this.#away.poll(this.clock.monotonicMs())
  }

  /** Sessions first: the watches of one that comes back go on. */
  #review(): void {
    this.#edition = this.replica.state.access.edition
    for (const session of this.#open) session.reauthorize()
    this.feed.reauthorize()
  }

  #tick(): void {
    // Tokens and certificates run out without any change of the state.
    if (this.replica.state.access.on) this.#review()
    const nowMs = this.clock.monotonicMs()
    const lateMs = nowMs - this.limits.handshakeTimeoutMs
    for (const session of [...this.#open]) {
      // Where thousands come at once, an honest client may be as slow: it is to come again.
      if (session.hello === null && session.openedMs <= lateMs)
        session.reject('OVERLOADED', `no greeting within ${this.limits.handshakeTimeoutMs} ms`, CLOSE.tryAgainLater)
      else session.tick(nowMs)
    }
  }

  #gauge(): void {
    this.telemetry.gauge('sessions', this.#open.size)
  }
}

/** Nobody takes over the session of another principal. */
const sessionKey = ({ sessionId }: Hello, { principal, authentication: proof }: AuthContext): string =>
  proof === null ? sessionId : `${sessionId} ${principal}`

/** A lease that was taken before access was on stands under the client's name. */
const holderNames = ({ clientName }: Hello, { principal }: AuthContext): readonly string[] => [principal, clientName]

export function createSessions(options: SessionsOptions): Sessions {
  return new Sessions(options)
}
