/**
 * A connection between a stand-in client and a member. Messages arrive in order after a random delay, or are lost with
 * the connection. Each side notices a disconnect at its own time.
 */
import type { ClientCommand, LeaseView } from '@leasehold/protocol'
import { LEASE_VIEW } from '@leasehold/protocol'
import type { Clock } from '@leasehold/server/ports'
import type { ClientSession, QuotaService, TakeRecipient } from '@leasehold/server/quota'
import type { Recipient, Replica } from '@leasehold/server/replica'
import type { Services } from '@leasehold/server/services'
import { withDecisions } from '../../../support/decisions.js'
import type { CommittedLog } from '../checkers/committed-log.js'
import type { Invariants } from '../checkers/invariant.js'
import type { Prng } from './prng.js'
import type { Process } from './process.js'
import type { Scheduler } from './scheduler.js'

export const LATENCY_MS = 0.4
export const LATENCY_MS_MAX = 30
/** Maximum time for the member to notice a disconnect. */
const NOTICE_MS_MAX = 3_000

/** A member as clients see it. */
export interface Host {
  readonly name: string
  readonly process: Process
  readonly replica: Replica
  readonly services: Services
  readonly clock: Clock
}

export interface ConnectionDeps {
  readonly scheduler: Scheduler
  readonly rng: Prng
  readonly invariants: Invariants
  /** Whether traffic currently gets through in this direction. */
  canSend(direction: 'toMember' | 'toClient'): boolean
}

/** One attempt of a request. */
export interface SentAttempt {
  readonly command: ClientCommand
  readonly sentMs: number
}

type OnReply = (code: number, fields: readonly unknown[]) => void

export interface ConnectionListener {
  onReply(id: number, attempt: number, code: number, fields: readonly unknown[]): void
  onDisconnect(): void
}

/** Reads a lease and checks that the result is not stale. `ackedIndex` is its value when the read was issued. */
export function read(
  { replica, process, name: member }: Host,
  name: string,
  ackedIndex: number,
  { committedLog, invariants }: { readonly committedLog: CommittedLog; readonly invariants: Invariants },
): void {
  const afterBarrier = (): void => {
    if (!process.effect()) return
    const { appliedIndex } = replica.status
    invariants.check(
      appliedIndex >= ackedIndex,
      () => `stale read: ${member} reads at ${appliedIndex} after entry ${ackedIndex} was acknowledged`,
    )
    const view = replica.state.lease(name)
    if (appliedIndex === committedLog.lastIndex) {
      const textOf = (one: LeaseView | null) => JSON.stringify(one && LEASE_VIEW.encode(one))
      const [actual, expected] = [textOf(view), textOf(committedLog.model.view(name))]
      invariants.check(actual === expected, () => `${member} shows ${name} as ${actual}, the model as ${expected}`)
    }
  }
  replica.readBarrier().then(afterBarrier, () => {})
}

export class Connection implements Recipient {
  open = true
  /** Called when the member's notice of a pause reaches the client. */
  onPaused = (): void => {}
  readonly host: Host
  readonly #deps: ConnectionDeps
  readonly #client: ConnectionListener
  readonly #sent = new Set<string>()
  /** Quota requests that await a reply. */
  readonly #quotaRequests = new Map<number, OnReply>()
  readonly #quotaRecipient = withDecisions<Recipient & ClientSession>({
    reply: (id, _attempt, code, fields) => {
      const onReply = this.#quotaRequests.get(id)
      if (!this.host.process.effect()) return
      if (onReply === undefined) return this.#deps.invariants.fail(`${this.host.name} replies to ${id} twice`)
      this.#quotaRequests.delete(id)
      this.#toClient(() => onReply(code, fields))
    },
    flush() {},
    paused: (_quota, pausedMs) => {
      if (pausedMs > 0 && this.host.process.effect()) this.#toClient(() => this.onPaused())
    },
  })
  #lostToClient = false
  #toMemberMs = 0
  #toClientMs = 0
  #buffered: [id: number, attempt: number, code: number, fields: readonly unknown[]][] = []

  constructor(host: Host, client: ConnectionListener, deps: ConnectionDeps) {
    this.host = host
    this.#client = client
    this.#deps = deps
  }

  /** Whether it is open, and no message to the client was lost. */
  get intact(): boolean {
    return this.open && !this.#lostToClient
  }

  send(command: ClientCommand, id: number, attempt: number, remainingMs: number): SentAttempt {
    this.#sent.add(`${id}:${attempt}`)
    this.#toMember(() => {
      const { host } = this
      host.replica.submit(command, this, id, attempt, host.clock.monotonicMs() + remainingMs)
    })
    return { command, sentMs: this.#deps.scheduler.nowMs }
  }

  /** Sends a quota request. `onReply` runs if the reply reaches the client. */
  sendQuotaRequest(
    id: number,
    call: (quotaService: QuotaService, to: Recipient & ClientSession & TakeRecipient, nowMs: number) => void,
    onReply: OnReply = () => {},
  ): void {
    this.#quotaRequests.set(id, onReply)
    this.#toMember(() => call(this.host.services.quotas, this.#quotaRecipient, this.host.clock.monotonicMs()))
  }

  reply(id: number, attempt: number, code: number, fields: readonly unknown[]): void {
    const { process, name } = this.host
    if (!process.effect()) return
    this.#deps.invariants.check(
      this.#sent.has(`${id}:${attempt}`),
      () => `${name} replies to ${id}, attempt ${attempt}, which was never sent to it`,
    )
    this.#buffered.push([id, attempt, code, fields])
  }

  flush(): void {
    if (!this.host.process.effect()) return
    const replies = this.#buffered
    this.#buffered = []
    this.#toClient(() => {
      for (const [id, attempt, code, fields] of replies) this.#client.onReply(id, attempt, code, fields)
    })
  }

  /** Closes or breaks the connection. Messages in flight are lost. */
  close(): void {
    if (!this.open) return
    this.open = false
    const { scheduler, rng } = this.#deps
    scheduler.after(0, () => this.#client.onDisconnect())
    const noticedMs =
      scheduler.nowMs + (rng.chance(0.7) ? rng.tailed(LATENCY_MS, LATENCY_MS_MAX) : rng.between(0, NOTICE_MS_MAX))
    this.host.process.at(noticedMs, () => {
      this.host.replica.detach(this)
      this.host.services.quotas.detach(this.#quotaRecipient)
    })
  }

  #latencyMs(): number {
    return this.#deps.rng.tailed(LATENCY_MS, LATENCY_MS_MAX)
  }

  #toMember(deliver: () => void): void {
    const { scheduler } = this.#deps
    this.#toMemberMs = Math.max(this.#toMemberMs, scheduler.nowMs + this.#latencyMs())
    this.host.process.at(this.#toMemberMs, () => {
      if (this.open && this.#deps.canSend('toMember')) deliver()
    })
  }

  #toClient(deliver: () => void): void {
    const { scheduler } = this.#deps
    this.#toClientMs = Math.max(this.#toClientMs, scheduler.nowMs + this.#latencyMs())
    scheduler.at(this.#toClientMs, () => {
      if (this.open && this.#deps.canSend('toClient')) deliver()
      else this.#lostToClient = true
    })
  }
}
