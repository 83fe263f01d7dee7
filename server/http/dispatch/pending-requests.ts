/**
 * HTTP requests that are owed an answer by the replica: each has a lane of its own, so that a closed connection takes
 * nothing else with it. Two requests with the same Idempotency-Key that stand in a queue are one there: the later one
 * is told first, and tells the others. Must never leave a request without an answer while its connection lives.
 */
import {
  type Acquire,
  type ClientCommand,
  ERRORS,
  type KeyChange,
  OP,
  QUEUED,
  type TakeRequest,
  type WaiterId,
} from '@leasehold/protocol'
import { type AuthContext, type Header, type Intake, type ReplySink, RequestDispatcher } from '../../intake/index.js'
import type { Random } from '../../ports/index.js'
import type { HttpLimits } from '../limits.js'
import { DEFAULT_LOAD_SHEDDING, type LoadSheddingHeaders } from '../request/load-shedding-headers.js'
import { GeneratedRequestIds } from './generated-request-ids.js'

export interface CommandResult {
  readonly code: number
  readonly fields: readonly unknown[]
  /** It stood in a queue before. */
  readonly waited: boolean
}

export interface Requester {
  readonly auth: AuthContext
  readonly bytes: number
  readonly loadShedding: LoadSheddingHeaders
  /** Calls back when the connection is gone. Returns how to stop listening. */
  onDisconnect(listener: () => void): () => void
}

/** A take as a command of its own: it goes to the quotas of this member, and not into the log. */
interface Take {
  readonly op: typeof OP.take
  readonly principal: string
  readonly request: TakeRequest
}

/** The same of a change of what was counted under a key. */
interface KeyAdjustment {
  readonly op: typeof OP.keyChange
  readonly principal: string
  readonly change: KeyChange
}

type Operation = ClientCommand | Take | KeyAdjustment

export class PendingRequests {
  readonly #intake: Intake
  readonly #limits: HttpLimits
  readonly #open = new Set<PendingRequest>()
  readonly #queued = new Map<WaiterId, PendingRequest[]>()
  readonly #own: GeneratedRequestIds
  readonly #stop: () => void

  constructor(intake: Intake, random: Random, limits: HttpLimits) {
    this.#intake = intake
    this.#limits = limits
    this.#own = new GeneratedRequestIds(intake, random, limits.deadlineMs)
    this.#stop = intake.clock.every(1_000, () => this.#tick())
  }

  /**
   * Hands a checked command in. Resolves with its final answer, or with null when its connection is gone: it is then
   * given up where nobody could come back for it, else kept a while for the same Idempotency-Key to come back.
   */
  submit(command: ClientCommand, requester: Requester): Promise<CommandResult | null> {
    return new Promise((resolve) => {
      const needsToken = command.op === OP.acquire && command.waitMs > 0 && command.request === null
      const pending = needsToken
        ? new PendingRequest(this, this.#intake, this.#named(command), this.#own, resolve)
        : new PendingRequest(this, this.#intake, command, null, resolve)
      this.#begin(pending, requester)
    })
  }

  /** Asks the quotas of this member, in the same way. What is not answered when its connection goes is not taken. */
  take(request: TakeRequest, requester: Requester): Promise<CommandResult | null> {
    const { principal } = requester.auth
    return new Promise((resolve) => {
      this.#begin(new PendingRequest(this, this.#intake, { op: OP.take, principal, request }, null, resolve), requester)
    })
  }

  /** The same for a change of what was counted under a key: it may be executed although its connection has gone. */
  changeKey(change: KeyChange, requester: Requester): Promise<CommandResult | null> {
    const { principal } = requester.auth
    return new Promise((resolve) => {
      this.#begin(
        new PendingRequest(this, this.#intake, { op: OP.keyChange, principal, change }, null, resolve),
        requester,
      )
    })
  }

  /** Ends all waits: called when the member drains. The requests are answered, each as its wait allows. */
  drain(): void {
    for (const pending of [...this.#open]) pending.abortForShutdown()
  }

  close(): void {
    this.#stop()
    for (const pending of [...this.#open]) pending.failAsUnknown()
  }

  // for the requests

  addToGroup(pending: PendingRequest, waiter: WaiterId): void {
    const group = this.#queued.get(waiter)
    if (group === undefined) this.#queued.set(waiter, [pending])
    else if (!group.includes(pending)) group.push(pending)
  }

  /** The answer of a place in the queue is the answer of all who share it. */
  settleGroup(pending: PendingRequest, waiter: WaiterId | null, code: number, fields: readonly unknown[]): void {
    this.#open.delete(pending)
    if (waiter === null) return
    const group = this.#queued.get(waiter)
    if (group === undefined) return
    this.#queued.delete(waiter)
    for (const other of group) if (other !== pending) other.answer(0, 1, code, fields)
  }

  /** Whether a later request shares its place, and will tell it. */
  isSuperseded(pending: PendingRequest, waiter: WaiterId | null): boolean {
    const group = waiter === null ? undefined : this.#queued.get(waiter)
    return group !== undefined && group.at(-1) !== pending && group.includes(pending)
  }

  /** Leaves its place. Who came last is who is told: when that one leaves, the one before asks again. */
  leaveGroup(pending: PendingRequest, waiter: WaiterId | null): void {
    this.#open.delete(pending)
    if (waiter === null) return
    const group = this.#queued.get(waiter) ?? []
    const others = group.filter((other) => other !== pending)
    if (others.length === 0) this.#queued.delete(waiter)
    else {
      this.#queued.set(waiter, others)
      if (group.at(-1) === pending) others.at(-1)?.dispatch()
    }
  }

  #begin(pending: PendingRequest, requester: Requester): void {
    this.#open.add(pending)
    pending.begin(requester, this.#intake.clock.monotonicMs() + this.#limits.answerMs, this.#limits.deadlineMs)
  }

  /** A request that waits needs a name, so that it can be given up. */
  #named(command: Acquire): Acquire {
    return { ...command, request: this.#own.open(command.principal, this.#intake.replica.status.clusterMs) }
  }

  #tick(): void {
    this.#own.tick()
    const nowMs = this.#intake.clock.monotonicMs()
    if (this.#open.size === 0) return
    // Sessions are told to move to another member. An HTTP request can only be answered.
    const { ready, unreadyCause } = this.#intake.replica
    const lostQuorum = !ready && (unreadyCause === 'noLeader' || unreadyCause === 'lagging')
    for (const pending of [...this.#open]) {
      if (pending.timeoutAtMs <= nowMs) pending.failAsUnknown()
      else if (lostQuorum) pending.failWithoutQuorum()
      else pending.reauthorize()
    }
  }
}

class PendingRequest implements ReplySink {
  readonly #all: PendingRequests
  readonly #intake: Intake
  readonly #asked: Operation
  /** Where its name was made; null where its client made it, or it has none. */
  readonly #own: GeneratedRequestIds | null
  readonly #resolve: (answer: CommandResult | null) => void
  #lane: RequestDispatcher | null = null
  #pass: AuthContext | null = null
  #waiter: WaiterId | null = null
  #done = false
  #header: Header = { id: 0, bodyBytes: 0, ...DEFAULT_LOAD_SHEDDING, remainingMs: 0 }
  #stopListening = (): void => {}
  /** When its outcome is called unknown; never while it stands in a queue. */
  timeoutAtMs = Number.POSITIVE_INFINITY

  constructor(
    registry: PendingRequests,
    intake: Intake,
    operation: Operation,
    generatedIds: GeneratedRequestIds | null,
    resolve: (answer: CommandResult | null) => void,
  ) {
    this.#all = registry
    this.#intake = intake
    this.#asked = operation
    this.#own = generatedIds
    this.#resolve = resolve
  }

  begin(requester: Requester, timeoutAtMs: number, deadlineMs: number): void {
    this.timeoutAtMs = timeoutAtMs
    const { bytes, loadShedding, auth } = requester
    this.#pass = auth
    this.#header = {
      id: 0,
      bodyBytes: bytes,
      ...loadShedding,
      remainingMs: Math.min(loadShedding.remainingMs ?? deadlineMs, deadlineMs),
    }
    this.#stopListening = requester.onDisconnect(() => this.#gone())
    this.dispatch()
  }

  /** Hands it in, under a lane of its own. */
  dispatch(): void {
    if (this.#done) return
    this.#lane?.close()
    const { principal } = this.#asked
    this.#lane = new RequestDispatcher(this.#intake, { principal, scope: `p:${principal}` }, this, {
      quiet: true,
      auth: this.#pass!,
    })
    this.#lane.beginFrame()
    if (this.#asked.op === OP.take) this.#lane.takeTokens(this.#asked.request, this.#header)
    else if (this.#asked.op === OP.keyChange) this.#lane.changeKey(this.#asked.change, this.#header)
    else this.#lane.submitCommand(this.#asked, this.#header)
    this.#lane.endFrame()
  }

  answer(_id: number, _attempt: number, code: number, fields: readonly unknown[]): void {
    if (this.#done) return
    if (code === QUEUED) {
      this.#waiter = fields[0] as WaiterId
      this.timeoutAtMs = Number.POSITIVE_INFINITY
      this.#all.addToGroup(this, this.#waiter)
      return
    }
    // Access may have ended since the last review.
    this.reauthorize()
    if (this.#done) return
    // The replica tells only who came last; who was replaced is told by that one.
    const replaced = code === ERRORS.OUTCOME_UNKNOWN.wire && this.#waiter !== null
    if (replaced && this.#all.isSuperseded(this, this.#waiter)) return
    this.#settle(code, fields)
  }

  flush(): void {}

  failAsUnknown(): void {
    this.#settle(ERRORS.OUTCOME_UNKNOWN.wire, ['no answer came in time; the request may or may not be executed', 0])
  }

  /** Ends a wait whose turn this member would not see in time. */
  failWithoutQuorum(): void {
    if (this.#waiter === null) return
    const detail =
      'this member lost its quorum while the request waited; repeat it with the same Idempotency-Key to keep its place'
    this.#settle(ERRORS.OUTCOME_UNKNOWN.wire, [detail, this.#intake.retryAfterMs()])
  }

  /** Ends a wait that could not begin now. */
  reauthorize(): void {
    if (this.#waiter === null) return
    const auth = this.#pass!
    const { name } = this.#asked as Acquire
    if (!auth.isInvalid() && auth.may('lease:hold', name)) return
    const { code, message } = auth.deniedError('lease:hold', name)
    // Those who share its place have passes of their own.
    this.#finish({ code: ERRORS[code].wire, fields: [message, 0], waited: true })
    this.#all.leaveGroup(this, this.#waiter)
  }

  /** The member shuts down: a wait that nobody can come back for is given up, any other is left to its key. */
  abortForShutdown(): void {
    if (this.#waiter === null) return
    if (this.#own === null) {
      const detail = 'the member shuts down while the request waits; repeat it with the same Idempotency-Key'
      this.#settle(ERRORS.OUTCOME_UNKNOWN.wire, [detail, this.#intake.retryAfterMs()])
      return
    }
    const detail = 'the member shuts down; the wait was given up'
    this.#settle(ERRORS.SHUTTING_DOWN.wire, [detail, this.#intake.retryAfterMs()])
  }

  #settle(code: number, fields: readonly unknown[]): void {
    if (this.#done) return
    this.#finish({ code, fields, waited: this.#waiter !== null })
    this.#all.settleGroup(this, this.#waiter, code, fields)
  }

  #gone(): void {
    if (this.#done) return
    this.#finish(null)
    this.#all.leaveGroup(this, this.#waiter)
  }

  #finish(answer: CommandResult | null): void {
    this.#done = true
    this.#stopListening()
    if (this.#own !== null) this.#endOwn(this.#own, answer)
    this.#lane?.close()
    this.#resolve(answer)
  }

  /** Without an outcome it is given up: nobody else can name it, so nobody can come back for it. */
  #endOwn(generatedIds: GeneratedRequestIds, answer: CommandResult | null): void {
    const { principal, request } = this.#asked as Acquire
    if (answer === null || !isFinalForCluster(answer)) generatedIds.cancel(principal, request!.key)
    else generatedIds.complete(principal, request!.key)
  }
}

const INTERRUPTED_CODES = [ERRORS.SHUTTING_DOWN.wire, ERRORS.UNAUTHENTICATED.wire, ERRORS.FORBIDDEN.wire]

/** Whether it is over for the cluster, too. A refusal is, unless it came to a request that stood in a queue. */
function isFinalForCluster({ code, waited }: CommandResult): boolean {
  if (code === ERRORS.OUTCOME_UNKNOWN.wire) return false
  return !(waited && INTERRUPTED_CODES.includes(code))
}
