/**
 * The outstanding requests of one dispatcher, and their totals for the dispatcher and the member. Slots are reused, so
 * a request allocates no object. Every counter that a slot increments is decremented once, however the request ends.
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

/** A request's header, without its operation. */
export interface Header {
  readonly id: number
  readonly attempt: number
  readonly remainingMs: number
  readonly bodyBytes: number
  readonly criticality: Criticality
}

/**
 * A slot goes from free to in flight (admitted, not yet answered), possibly to waiting (an acquire in a lease's queue),
 * and back to free.
 */
export interface Slot {
  readonly index: number
  /** How often the slot has been used. It keeps a late reply to a dropped request from reaching the next one. */
  generation: number
  id: number
  attempt: number
  /** 0 if the slot is free. */
  op: Op | 0
  bytes: number
  startMs: number
  /** The request is rejected if it has not entered the log by this time. */
  dueMs: number
  /** Requests in flight when this one arrived. */
  depth: number
  /** The limiter's queueing delay when this request arrived. */
  queueMs: number
  waiting: boolean
  /** Set while the limiter counts the request as an in-flight write; otherwise 0. */
  workClass: WorkClass | 0
  /** An acquire's request token key, by which a retry takes over its place in the queue. */
  key: number | string | null
  /** The request, if it is a take. */
  take: TakeRequest | null
}

export class Slots {
  readonly load: PrincipalLoad
  readonly #intake: Intake
  readonly #onAbandoned: (slot: Slot) => void
  readonly #all: Slot[] = []
  readonly #free: Slot[] = []
  /** Waiting acquires, by the key of their request token. */
  readonly #queued = new Map<number | string, Slot>()
  inFlight = 0
  inFlightBytes = 0
  waiting = 0
  pages = 0

  /** `onAbandoned` is called for each request that is freed without a reply. */
  constructor(intake: Intake, principal: string, onAbandoned: (slot: Slot) => void) {
    this.#intake = intake
    this.#onAbandoned = onAbandoned
    this.load = intake.limiter.register(principal)
  }

  /** The slot of a ticket, or undefined if its request has already ended. */
  find(ticket: number): Slot | undefined {
    const slot = this.#all[ticket % SLOTS_MAX]
    return slot !== undefined && slot.op !== 0 && ticketOf(slot) === ticket ? slot : undefined
  }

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

  /** Marks an acquire as waiting. An earlier attempt of the same request is dropped without a reply. */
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
    if (earlier !== undefined) this.#abandon(earlier)
  }

  /** Frees all slots. */
  close(): void {
    for (const slot of this.#all) if (slot.op !== 0) this.#abandon(slot)
    this.#intake.limiter.unregister(this.load)
  }

  #abandon(slot: Slot): void {
    this.#onAbandoned(slot)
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

/** True for the classes that renew or release a lease. Only the fixed limits reject them. */
export const isVital = (workClass: WorkClass | 0): boolean => workClass !== 0 && workClass <= CLASS.release
