/**
 * A stand-in for a client, which sends raw commands so that it can do what the shipped client never would. It reports
 * each grant to the mutual exclusion checker, with the validity that its own clock implies.
 */
import { validityMs } from '@leasehold/client/internals'
import type { ClientCommand, Granted, RequestToken } from '@leasehold/protocol'
import { clusterMs, GRANTED, LIMITS, OK, QUEUED } from '@leasehold/protocol'
import { type Call, type ClientHistory, RETRYABLE } from '../checkers/history.js'
import type { MutualExclusionChecker } from '../checkers/mutual-exclusion.js'
import { RATE_ERROR } from '../env/clocks.js'
import type { Connection, ConnectionListener, SentAttempt } from '../env/connection.js'
import type { Prng } from '../env/prng.js'
import type { Scheduler } from '../env/scheduler.js'
import type { Trace } from '../env/trace.js'

/** What a client needs from the simulation. */
export interface StandInDeps {
  readonly scheduler: Scheduler
  readonly mutualExclusion: MutualExclusionChecker
  readonly history: ClientHistory
  readonly trace: Trace
  /** When true, clients start no new work but finish what is in progress. */
  readonly finishing: boolean
  /** Connects to a serving member, avoiding `except` if possible. Returns null if no member is serving. */
  connect(client: StandIn, except: string | null): Connection | null
}

export interface FinalReply {
  readonly code: number
  readonly fields: readonly unknown[]
}

interface Pending {
  readonly call: Call
  readonly sent: SentAttempt[]
  /** Called for each grant, even one that arrives after its attempt timed out. Returns whether to rely on it. */
  readonly onGrant: (token: number) => boolean
  wake: ((what: FinalReply | 'retry' | 'timeout' | 'disconnected' | 'queued') => void) | null
}

/** The share of final replies that it ignores, and so repeats a request that was executed. */
const REPEAT_SHARE = 0.05
const ATTEMPT_MS = 1_200
const ATTEMPT_MS_MAX = 4_000
const QUEUED_MS_MAX = 12_000
const TIMEOUT_MS_MAX = 15_000

export class StandIn implements ConnectionListener {
  readonly name: string
  readonly number: number
  readonly rng: Prng
  readonly sim: StandInDeps
  readonly #rate: number
  #scope: string
  #seq = 0
  #unanswered = new Set<number>()
  #sessions = 0
  #knownMs = 0
  #ids = 0
  readonly #pending = new Map<number, Pending>()
  #connection: Connection | null = null
  #lastMember: string | null = null

  constructor(number: number, sim: StandInDeps, rng: Prng) {
    this.number = number
    this.name = `stand-in${number}`
    this.rng = rng
    this.sim = sim
    this.#rate = rng.between(1 - RATE_ERROR, 1 + RATE_ERROR)
    this.#scope = this.#newScope()
  }

  /** Allocates a request token, shared by all attempts. Call `done` once the final outcome is known. */
  request(): { token: () => RequestToken; done: () => void } {
    const key = ++this.#seq
    const scope = this.#scope
    const unanswered = this.#unanswered
    unanswered.add(key)
    const known = clusterMs(this.#knownMs)
    const token = (): RequestToken => ({ scope, key, lowest: Math.min(this.#seq + 1, ...unanswered), knownMs: known })
    return { token, done: () => void unanswered.delete(key) }
  }

  /** Retries until a final reply arrives. Returns null if the client times out, with the outcome unknown. */
  async call(
    make: () => ClientCommand,
    waitMs = 0,
    onGrant: Pending['onGrant'] = () => true,
  ): Promise<FinalReply | null> {
    const { scheduler, history } = this.sim
    const id = ++this.#ids
    let command = make()
    const call = history.recordCall(command)
    const pending: Pending = { call, sent: [], onGrant, wake: null }
    this.#pending.set(id, pending)
    const untilMs = scheduler.nowMs + waitMs + this.rng.between(TIMEOUT_MS_MAX / 4, TIMEOUT_MS_MAX)
    for (let attempt = 1; ; attempt++) {
      const what = await this.#attempt(id, pending, command, attempt)
      if (typeof what === 'object' && !this.rng.chance(REPEAT_SHARE)) {
        history.recordReply(call, what.code, what.fields)
        this.#pending.delete(id)
        return what
      }
      if (!this.sim.finishing && scheduler.nowMs > untilMs) {
        this.#pending.delete(id)
        return null
      }
      if (what !== 'disconnected') await scheduler.sleep(this.rng.between(5, 80) * Math.min(attempt, 10))
      if (what === 'timeout' ? this.rng.chance(0.5) : what === 'retry' && this.rng.chance(0.3)) this.disconnect()
      command = make()
    }
  }

  async #attempt(id: number, pending: Pending, command: ClientCommand, attempt: number) {
    const { scheduler } = this.sim
    const connection = await this.#ensureConnected()
    const answered = new Promise<FinalReply | 'retry' | 'timeout' | 'disconnected' | 'queued'>(
      (resolve) => (pending.wake = resolve),
    )
    pending.call.attempts = attempt
    pending.sent[attempt] = connection.send(command, id, attempt, this.rng.between(500, 5_000))
    const timer = scheduler.after(this.rng.tailed(ATTEMPT_MS, ATTEMPT_MS_MAX), () => pending.wake?.('timeout'))
    let what = await answered
    timer.task = null
    if (what !== 'queued') return what
    const queueTimer = scheduler.after(QUEUED_MS_MAX, () => pending.wake?.('timeout'))
    do {
      what = await new Promise((resolve) => (pending.wake = resolve))
    } while (what === 'queued')
    queueTimer.task = null
    return what
  }

  /** Simulates a restart under the same name, with a new session. */
  restart(): void {
    this.#scope = this.#newScope()
    this.#seq = 0
    this.#unanswered = new Set()
    this.disconnect()
  }

  disconnect(): void {
    this.#connection?.close()
    this.#connection = null
  }

  async #ensureConnected(): Promise<Connection> {
    for (;;) {
      if (this.#connection?.open) return this.#connection
      this.#connection = this.sim.connect(this, this.#lastMember)
      if (this.#connection !== null) {
        const { host } = this.#connection
        this.#lastMember = host.name
        this.#knownMs = Math.max(this.#knownMs, host.replica.status.clusterMs)
      } else await this.sim.scheduler.sleep(this.rng.between(10, 150))
    }
  }

  // ConnectionListener

  onReply(id: number, attempt: number, code: number, fields: readonly unknown[]): void {
    const pending = this.#pending.get(id)
    const { scheduler, trace } = this.sim
    trace.note(scheduler.nowMs, 'reply', this.name, id, attempt, code, Number(fields[0]) || 0)
    if (pending === undefined) return
    if (code === QUEUED) {
      this.sim.history.recordQueued(pending.call)
      pending.wake?.('queued')
    } else if (RETRYABLE.has(code)) pending.wake?.('retry')
    else {
      const sent = pending.sent[attempt]!
      this.sim.mutualExclusion.recordReplyTerms(sent.command, code, fields)
      const granted = code === OK && isGrant(fields) ? GRANTED.decode(fields) : null
      if (granted !== null && pending.onGrant(granted.token)) this.#recordGrant(sent, granted)
      pending.wake?.({ code, fields })
    }
  }

  onDisconnect(): void {
    for (const pending of this.#pending.values()) pending.wake?.('disconnected')
  }

  #recordGrant({ command, sentMs }: SentAttempt, { token, remainingMs }: Granted): void {
    if (!('name' in command)) return
    const untilMs = sentMs + validityMs(remainingMs, LIMITS.driftMin) / this.#rate
    const name = 'worker' in command ? `${command.name} ${command.worker}` : command.name
    this.sim.mutualExclusion.recordGrant(this.name, name, token, untilMs)
  }

  #newScope(): string {
    return `s:${this.number.toString(16).padStart(16, '0')}${(++this.#sessions).toString(16).padStart(16, '0')}`
  }
}

/** Only a grant reply has this many fields. Newer versions may add more. */
const isGrant = (fields: readonly unknown[]): boolean => fields.length >= 5
