/**
 * What one lane has on its way: slots that are used over and over, so that a request makes no object of its own; and what they add up
 * to, here and for all lanes. Every count that a slot raises it lowers again, once, however its request ends.
 */
import {
  CLASS,
  type Criticality,
  classOf,
  isChange,
  OP,
  type Op,
  type TakeRequest,
  type WorkClass,
} from '@leasehold/protocol'
import type { Intake } from './intake.js'
import type { PrincipalLoad } from './limiter/concurrency-limiter.js'
import { SLOTS_MAX } from './limits.js'

/** What the header of a request says of it, beside what it asks for. */
export interface Header {
  readonly id: number
  readonly attempt: number
  readonly remainingMs: number
  readonly bodyBytes: number
  readonly criticality: Criticality
}

/**
 * A slot is free, in flight (accepted, not yet answered), or waiting (an acquire that stands in a lease's queue), in this order; and free
 * again out of either.
 */
export interface Slot {
  readonly index: number
  /** How often the slot was used: an answer that comes after its request was dropped must not reach the next one. */
  generation: number
  id: number
  attempt: number
  /** 0: free. */
  op: Op | 0
  bytes: number
  startMs: number
  /** After this it is refused, unless it is on its way by then. */
  dueMs: number
  /** Requests that were in flight when it came, and how long changes had to wait for others then. */
  depth: number
  queueMs: number
  waiting: boolean
  /** Of a change that is on its way through the log; 0: it is none. */
  workClass: WorkClass | 0
  /** The request token's key, for an acquire; a later attempt of the same request takes its place in the queue over. */
  key: number | string | null
  /** The request, if it is a take. */
  take: TakeRequest | null
}

export class Slots {
  readonly load: PrincipalLoad
  readonly #intake: Intake
  readonly #gone: (slot: Slot) => void
  readonly #all: Slot[] = []
  readonly #free: Slot[] = []
  /** Acquires that stand in a queue, by the key of their request token. */
  readonly #queued = new Map<number | string, Slot>()
  inFlight = 0
  inFlightBytes = 0
  waiting = 0
  pages = 0

  /** `gone`: told of each request that is freed without an answer. */
  constructor(intake: Intake, principal: string, onAbandoned: (slot: Slot) => void) {
    this.#intake = intake
    this.#gone = onAbandoned
    this.load = intake.limiter.register(principal)
  }

  /** The slot that a ticket stands for; undefined once its request has had its answer. */
  find(ticket: number): Slot | undefined {
    const slot = this.#all[ticket % SLOTS_MAX]
    return slot !== undefined && slot.op !== 0 && ticketOf(slot) === ticket ? slot : undefined
  }

  /** Whether this request, by its key, stands in a queue already. */
  isQueued(key: number | string): boolean {
    return this.#queued.has(key)
  }

  occupy(op: Op, header: Header, nowMs: number): Slot {
    const slot = this.#free.pop() ?? this.#newSlot()
    slot.id = header.id
    slot.attempt = header.attempt
    slot.op = op
    slot.bytes = header.bodyBytes
    slot.startMs = nowMs
    slot.dueMs = nowMs + header.remainingMs
    slot.depth = this.#intake.inFlight
    slot.queueMs = this.#intake.limiter.queueMs
    if (isChange(op)) {
      slot.workClass = classOf(op, header.attempt)
      this.#intake.limiter.begin(this.load, slot.workClass)
    }
    if (isPaged(op)) this.pages++
    this.inFlight++
    this.inFlightBytes += slot.bytes
    this.#intake.inFlight++
    this.#intake.inFlightBytes += slot.bytes
    return slot
  }

  release(slot: Slot): void {
    if (slot.waiting) {
      this.waiting--
      this.#intake.waiting--
      if (slot.key !== null && this.#queued.get(slot.key) === slot) this.#queued.delete(slot.key)
    } else this.#leaveFlight(slot)
    if (isPaged(slot.op)) this.pages--
    slot.op = 0
    slot.waiting = false
    slot.key = null
    slot.take = null
    slot.generation++
    this.#free.push(slot)
  }

  /** The acquire stands in the queue now. An earlier attempt of the same request will get no answer of its own. */
  queue(slot: Slot): void {
    if (slot.waiting) return
    this.#leaveFlight(slot)
    slot.waiting = true
    this.waiting++
    this.#intake.waiting++
    if (slot.key === null) return
    this.dequeue(slot.key)
    this.#queued.set(slot.key, slot)
  }

  dequeue(key: number | string): void {
    const earlier = this.#queued.get(key)
    if (earlier !== undefined) this.#leave(earlier)
  }

  /** Frees all of them. */
  close(): void {
    for (const slot of this.#all) if (slot.op !== 0) this.#leave(slot)
    this.#intake.limiter.unregister(this.load)
  }

  #leave(slot: Slot): void {
    this.#gone(slot)
    this.release(slot)
  }

  #newSlot(): Slot {
    const slot: Slot = {
      index: this.#all.length,
      generation: 0,
      id: 0,
      attempt: 0,
      op: 0,
      bytes: 0,
      startMs: 0,
      dueMs: 0,
      depth: 0,
      queueMs: 0,
      waiting: false,
      workClass: 0,
      key: null,
      take: null,
    }
    this.#all.push(slot)
    return slot
  }

  #leaveFlight(slot: Slot): void {
    if (slot.workClass !== 0) this.#intake.limiter.end(this.load, slot.workClass)
    slot.workClass = 0
    this.inFlight--
    this.inFlightBytes -= slot.bytes
    this.#intake.inFlight--
    this.#intake.inFlightBytes -= slot.bytes
  }
}

export const ticketOf = (slot: Slot): number => slot.generation * SLOTS_MAX + slot.index

const PAGED_OPS: ReadonlySet<Op | 0> = new Set([OP.list, OP.history, OP.quotaList, OP.quotaTop, OP.poolList])
export const isPaged = (op: Op | 0): boolean => PAGED_OPS.has(op)

/** Whether it keeps a lease alive, or gives it back: such requests are not turned away while the member can take them at all. */
export const isVital = (workClass: WorkClass | 0): boolean => workClass !== 0 && workClass <= CLASS.release
