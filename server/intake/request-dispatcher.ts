/**
 * One sender's way through the front door: what it has in flight, in slots that are used over and over, and the one
 * recipient that the replica answers to for all of them. Must never answer a request twice, and never keep anything for
 * a request once its final answer went out.
 */
import {
  type ClientCommand,
  classOf,
  ERRORS,
  type ErrorCode,
  type ExceededFields,
  errorOfWire,
  isChange,
  type KeyChange,
  OK,
  OP,
  type Op,
  ProtocolError,
  parseCommand,
  parseDraw,
  parseKeyChange,
  parseTake,
  QUEUED,
  type Sender,
  type TakeRequest,
} from '@leasehold/protocol'
import type { RefusalCause } from '../ports/index.js'
import { DISK_LOW, type Recipient } from '../replica/index.js'
import { AuthContext } from './auth-context.js'
import type { Intake } from './intake.js'
import type { LimiterRejection } from './limiter/concurrency-limiter.js'
import { LIMITER } from './limits.js'
import { authorizeCommand, authorizeKeyChange, authorizeOp, authorizeTake, redactDenial } from './permissions.js'
import { parseQuery, type Query, type Read, serveReads } from './reads.js'
import { type Outcome, opName, outcomeOf, type RequestEvent, reasonOf } from './request-log.js'
import { type Header, isPaged, isVital, type Slot, Slots, ticketOf } from './slots.js'

/** Where a lane's answers go. `flush`: nothing more for now, send them. */
export interface ReplySink {
  answer(id: number, attempt: number, code: number, fields: readonly unknown[]): void
  flush(): void
}

/** A request as the wire brings it: the header is there, the body is decoded when asked for. */
export interface WireRequest extends Header {
  readonly op: number
  fields(): readonly unknown[]
}

export class RequestDispatcher implements Recipient {
  readonly #intake: Intake
  readonly #sender: Sender
  readonly #pass: AuthContext
  readonly #outlet: ReplySink
  /** Its owner tells of its requests itself. */
  readonly #quiet: boolean
  readonly #slots: Slots
  #reads: Read[] = []
  #nowMs = 0
  #unsent = false
  #closed = false
  /** Has taken or drawn: the desk may keep something for it. */
  #usesQuotas = false

  constructor(intake: Intake, sender: Sender, sink: ReplySink, options: { quiet?: boolean; auth?: AuthContext } = {}) {
    this.#intake = intake
    this.#sender = sender
    this.#pass = options.auth ?? new AuthContext(intake.replica, sender.principal)
    this.#outlet = sink
    this.#quiet = options.quiet ?? false
    this.#slots = new Slots(intake, sender.principal, (slot) => this.#gone(slot))
  }

  /** Accepted and not yet answered; waiting acquires are counted apart. */
  get inFlight(): number {
    return this.#slots.inFlight
  }

  get waiting(): number {
    return this.#slots.waiting
  }

  /** True while the sender should not be read from: it has as much in flight as it may. */
  get full(): boolean {
    const { inFlightPerSessionMax: inFlightPerLaneMax, inFlightBytesPerSessionMax: inFlightBytesPerLaneMax } =
      this.#intake.limits
    return this.#slots.inFlight >= inFlightPerLaneMax || this.#slots.inFlightBytes >= inFlightBytesPerLaneMax
  }

  /** Before the requests of a frame: one reading of the clock for all of them. */
  beginFrame(): void {
    this.#nowMs = this.#intake.clock.monotonicMs()
    this.#intake.limiter.noteArrival(this.#nowMs)
  }

  /** One request off the wire. Whatever is wrong with it is its own answer, never an exception. */
  dispatch(request: WireRequest): void {
    const op = request.op as Op
    if (!this.#admits(op, request)) return
    try {
      const fields = request.fields()
      if (isChange(op)) this.#submit(parseCommand(op, fields, this.#sender), request)
      else if (op === OP.take || op === OP.draw) this.#quotas(op, fields, request)
      else if (op === OP.keyChange) this.#changeOf(parseKeyChange(fields), request)
      else this.#read(op, parseQuery(op, fields), request)
    } catch (error) {
      if (!(error instanceof ProtocolError)) throw error
      this.#refuse(op, request.id, request.attempt, error.code, error.message)
    }
  }

  /** One checked command, from HTTP. Where it is not let in, that is its answer. */
  submitCommand(command: ClientCommand, header: Header): void {
    this.#checked(command.op, header, () => this.#submit(command, header))
  }

  /** One checked take, from HTTP. Where it is not let in, that is its answer. */
  takeTokens(request: TakeRequest, header: Header): void {
    this.#checked(OP.take, header, () => this.#takeFrom(request, header))
  }

  /** The same of a change of what was counted under a key. */
  changeKey(change: KeyChange, header: Header): void {
    this.#checked(OP.keyChange, header, () => this.#changeOf(change, header))
  }

  #checked(op: Op, header: Header, forward: () => void): void {
    if (!this.#admits(op, header)) return
    try {
      forward()
    } catch (error) {
      if (!(error instanceof ProtocolError)) throw error
      this.#refuse(op, header.id, header.attempt, error.code, error.message)
    }
  }

  /** The requests of a frame are over: starts its reads, all behind one barrier, and sends what is answered already. */
  endFrame(): void {
    if (this.#reads.length > 0) {
      const reads = this.#reads
      this.#reads = []
      void serveReads(this.#intake, reads, this)
    }
    if (this.#unsent) this.flush()
    // What is answered later reads the clock anew.
    else this.#nowMs = 0
  }

  reply(ticket: number, _attempt: number, code: number, fields: readonly unknown[]): void {
    const slot = this.#slots.find(ticket)
    if (this.#closed || slot === undefined) return
    if (this.#nowMs === 0) this.#nowMs = this.#intake.clock.monotonicMs()
    this.#unsent = true
    if (slot.workClass !== 0) this.#executed(slot, code)
    if (code === QUEUED) {
      this.#slots.queue(slot)
      this.#outlet.answer(slot.id, slot.attempt, code, fields)
      return
    }
    const { id, attempt, take } = slot
    this.#finished(slot, code, fields)
    if (slot.op === OP.cancelWait && code === OK && slot.key !== null) this.#slots.dequeue(slot.key)
    this.#slots.release(slot)
    const denied = take !== null && code === ERRORS.QUOTA_EXCEEDED.wire
    const shown = denied ? redactDenial(this.#pass, take, fields as ExceededFields, this.#intake.replica.state) : fields
    this.#outlet.answer(id, attempt, code, shown)
  }

  /** What was refused says nothing of how long the log takes. */
  #executed(slot: Slot, code: number): void {
    if (!isExecuted(code)) return
    this.#intake.limiter.recordLatency(this.#nowMs, this.#nowMs - slot.startMs, slot.op === OP.renew)
  }

  flush(): void {
    this.#nowMs = 0
    this.#unsent = false
    if (!this.#closed) this.#outlet.flush()
  }

  /** The sender is gone: nothing is answered any more; its waiters are kept a while for the same requests to come back. */
  close(): void {
    if (this.#closed) return
    this.#closed = true
    if (this.#slots.inFlight + this.#slots.waiting > 0) this.#intake.replica.detach(this)
    if (this.#usesQuotas) this.#intake.quotas.detach(this)
    this.#slots.close()
    this.#reads = []
  }

  /** Judges a request by its header alone. Where it is not let in, that is its answer. */
  #admits(op: Op, header: Header): boolean {
    const rejection = this.#judge(op, header)
    if (rejection === null) return true
    const code = rejection === 'SHUTTING_DOWN' ? rejection : 'OVERLOADED'
    this.#intake.requestLog.countRejected(op, header.attempt, REJECTION_CAUSES[rejection], this.#sender)
    this.#refuse(op, header.id, header.attempt, code, REJECTION_DETAILS[rejection])
    return false
  }

  #judge(op: Op, { bodyBytes, remainingMs, attempt, criticality }: Header): keyof typeof REJECTION_DETAILS | null {
    const { limits, limiter: gate } = this.#intake
    const { inFlight, inFlightBytes, pages, load: party } = this.#slots
    if (inFlight >= limits.inFlightPerSessionMax) return 'full'
    if (inFlightBytes + bodyBytes > limits.inFlightBytesPerSessionMax) return 'full'
    if (isPaged(op) && pages >= limits.pagesPerSessionMax) return 'full'
    const rejection = this.#intake.check(op, bodyBytes, remainingMs)
    if (rejection === 'OVERLOADED') return remainingMs <= 0 ? 'past' : 'full'
    return rejection ?? gate.check(op, attempt, criticality, party, remainingMs)
  }

  /** Throws ProtocolError: FORBIDDEN, LIMIT_REACHED for one waiter too many, INVALID_ARGUMENT for what is not served here. */
  #submit(command: ClientCommand, header: Header): void {
    authorizeCommand(this.#pass, command, this.#intake.replica.state)
    const key = waiterKey(command)
    if (command.op === OP.acquire && key !== null) this.#checkWaiters(key)
    const slot = this.#slots.occupy(command.op, header, this.#nowMs)
    slot.key = key
    // Whatever its deadline, nobody is served by an answer to what was asked long ago; those who keep a lease alive or give it back are.
    if (!isVital(slot.workClass)) slot.dueMs = Math.min(slot.dueMs, this.#nowMs + LIMITER.queuedMsMax)
    this.#intake.replica.submit(command, this, ticketOf(slot), header.attempt, slot.dueMs)
  }

  /** Throws ProtocolError for a body that is none. */
  #quotas(op: typeof OP.take | typeof OP.draw, fields: readonly unknown[], header: WireRequest): void {
    if (op === OP.take) {
      this.#takeFrom(parseTake(fields), header)
      return
    }
    const request = parseDraw(fields)
    authorizeOp(this.#pass, op, request.quota)
    this.#usesQuotas = true
    const ticket = ticketOf(this.#slots.occupy(OP.draw, header, this.#nowMs))
    this.#intake.quotas.draw(request, this, this, ticket, header.attempt, this.#nowMs + header.remainingMs)
  }

  #takeFrom(request: TakeRequest, header: Header): void {
    authorizeTake(this.#pass, request)
    this.#usesQuotas = true
    const slot = this.#slots.occupy(OP.take, header, this.#nowMs)
    slot.take = request
    this.#intake.quotas.take(request, this, ticketOf(slot), header.attempt, this.#nowMs + header.remainingMs)
  }

  #changeOf(change: KeyChange, header: Header): void {
    authorizeKeyChange(this.#pass, change)
    this.#usesQuotas = true
    const ticket = ticketOf(this.#slots.occupy(OP.keyChange, header, this.#nowMs))
    this.#intake.quotas.change(change, this, ticket, header.attempt)
  }

  /** A place in a queue that is taken over is no new one. */
  #checkWaiters(key: number | string): void {
    const { limits, waiting } = this.#intake
    if (this.#slots.waiting < limits.waitingPerSessionMax && waiting < limits.waitingMax) return
    if (this.#slots.isQueued(key)) return
    this.#intake.requestLog.countRejected(OP.acquire, 1, 'bound', this.#sender)
    throw new ProtocolError('LIMIT_REACHED', 'too many acquires are waiting; nothing was executed')
  }

  #read(op: Op, query: Query, header: WireRequest): void {
    const slot = this.#slots.occupy(op, header, this.#nowMs)
    this.#reads.push({ ticket: ticketOf(slot), attempt: header.attempt, query, auth: this.#pass })
  }

  #refuse(op: Op, id: number, attempt: number, code: ErrorCode, detail: string): void {
    const retryAfterMs = ERRORS[code].status === 503 ? this.#intake.retryAfterMs() : 0
    const fields = [detail, retryAfterMs] as const
    const { wire } = ERRORS[code]
    this.#unsent = true
    this.#outlet.answer(id, attempt, wire, fields)
    if (this.#quiet || !this.#intake.requestLog.count(op, wire, fields, 0, false)) return
    const { inFlight: depth, limiter: gate } = this.#intake
    this.#emit({ op, id, attempt, depth, queueMs: gate.queueMs }, outcomeOf(wire), reasonOf(wire, fields), { total: 0 })
  }

  #finished(slot: Slot, code: number, fields: readonly unknown[]): void {
    const { requestLog: journal } = this.#intake
    const op = slot.op as Op
    if (code === ERRORS.OVERLOADED.wire)
      journal.countRejected(op, slot.attempt, this.#causeOf(slot, fields), this.#sender)
    if (this.#quiet) return
    const totalMs = this.#nowMs - slot.startMs
    if (journal.count(op, code, fields, totalMs, slot.waiting))
      this.#emit(slot, outcomeOf(code), reasonOf(code, fields), this.#stagesOf(slot, code))
  }

  /** Why it was refused after it had been let in. */
  #causeOf({ dueMs }: Slot, [detail]: readonly unknown[]): RefusalCause {
    if (detail === DISK_LOW) return 'disk'
    return this.#nowMs >= dueMs ? 'deadline' : 'busy'
  }

  /** Nobody hears any more how it went: its sender is gone, or asks again, or has given it up. */
  #gone(slot: Slot): void {
    if (this.#quiet) return
    const nowMs = this.#nowMs === 0 ? this.#intake.clock.monotonicMs() : this.#nowMs
    const totalMs = nowMs - slot.startMs
    if (this.#intake.requestLog.countAbandoned(slot.op as Op, slot.waiting ? 0 : totalMs))
      this.#emit(slot, 'gone', '', { total: rounded(totalMs) })
  }

  /** Of a change that was executed: how long it waited for its turn, and how long it took from then on. */
  #stagesOf(slot: Slot, code: number): RequestEvent['ms'] {
    const totalMs = this.#nowMs - slot.startMs
    const total = rounded(totalMs)
    if (!isChange(slot.op) || slot.waiting || !isExecuted(code)) return { total }
    const queueMs = Math.max(0, this.#intake.replica.sealedMs - slot.startMs)
    return { total, queue: rounded(queueMs), commit: rounded(totalMs - queueMs) }
  }

  #emit(
    request: Pick<Slot, 'op' | 'id' | 'attempt' | 'depth' | 'queueMs'>,
    outcome: Outcome,
    reason: string,
    ms: RequestEvent['ms'],
  ) {
    const { principal, scope } = this.#sender
    const op = request.op as Op
    this.#intake.requestLog.emit({
      op: opName(op),
      class: classOf(op, request.attempt),
      outcome,
      reason,
      principal,
      request: `${scope}/${request.id}.${request.attempt}`,
      ms,
      depth: request.depth,
      queueMs: rounded(request.queueMs),
    })
  }
}

/** What names a waiter, for those who wait and those who give a wait up. */
function waiterKey(command: ClientCommand): number | string | null {
  if (command.op === OP.cancelWait) return command.key
  return command.op === OP.acquire && command.waitMs > 0 ? (command.request?.key ?? null) : null
}

/** What was refused says nothing of how long the log takes. */
const isExecuted = (code: number): boolean => code <= QUEUED || ERRORS[errorOfWire(code)].status < 500

const rounded = (ms: number): number => Math.round(ms * 1_000) / 1_000

type RejectionReason = LimiterRejection | 'SHUTTING_DOWN' | 'past' | 'full'

/** As it is counted. */
export const REJECTION_CAUSES: Readonly<Record<RejectionReason, RefusalCause>> = {
  SHUTTING_DOWN: 'stopping',
  past: 'deadline',
  late: 'deadline',
  full: 'bound',
  busy: 'busy',
  share: 'share',
}

/** What a refused sender is told, by why it was refused. */
export const REJECTION_DETAILS: Readonly<Record<RejectionReason, string>> = {
  SHUTTING_DOWN: 'this member is shutting down; nothing was executed',
  past: 'the deadline had passed when the request came; nothing was executed',
  late: 'this member is busy and could not answer before the deadline; nothing was executed',
  full: 'too many requests are in flight; nothing was executed',
  busy: 'this member is asked for more than it can do; nothing was executed',
  share: 'this member is busy, most of all with requests of this client; nothing was executed',
}
