/**
 * Deadlines of everything that waits, under one timer: a wheel of slots, each a ring of what is due in it. Adding and
 * taking away are O(1) and allocate nothing, however many requests are in flight (Varghese and Lauck, 1987: hashed timing wheel).
 * Never fires early, and never while nothing is waited for.
 *
 * A `Deadline` limits how long the cluster may take, so a stall of this process's event loop must not use it up. While one
 * is near, the timer ticks; a late tick reveals a stall, and each deadline gets back the time that it had left.
 */

import { type Duration, durationMs } from '@leasehold/protocol/core'
import type { Clocks, Timer } from './clocks.js'

const SLOTS = 512
const SLOT_MS = 8
/** Stalls are watched for during this last part of a deadline, and a deadline gets at most this much back. */
const WATCH_MS = 1_000
const TICK_MS = 20
/** A timer that is this late was delayed by a stall. */
const LATE_MS = 10
/** Per deadline, so that it also expires in a process that stalls all the time. */
const EXTENSIONS_MAX = 16

/** Something with a moment at which it wants to be called. Belongs to one wheel at most. */
export abstract class WheelEntry {
  dueMs = 0
  /** Where it is in the wheel; -1: not there; -2: taken out, about to be called. */
  slot = -1
  next: WheelEntry = this
  previous: WheelEntry = this
  /** Called at, or soon after, dueMs; it is no longer in the wheel then. */
  abstract due(nowMs: number): void
}

class Ring extends WheelEntry {
  override due(): void {}
}

/** Stands in the wheel for whatever is to be done at a moment. */
export class Alarm extends WheelEntry {
  readonly #callback: (nowMs: number) => void
  constructor(callback: (nowMs: number) => void) {
    super()
    this.#callback = callback
  }
  override due(nowMs: number): void {
    this.#callback(nowMs)
  }
}

/** Waits for the cluster until `deadlineMs`. The wheel postpones that after a stall, and lets pending I/O run before it calls `due`. */
export abstract class Deadline extends WheelEntry {
  /** On the monotonic clock. */
  deadlineMs = 0
  /** When `due` is to be called. `dueMs` is earlier if the wheel must start to watch for stalls before then. */
  callMs = 0
  extensions = 0
}

/** A deadline with a callback. See `DeadlineWheel.start`. */
export class Timeout extends Deadline {
  readonly #expired: (nowMs: number) => void
  constructor(expired: (nowMs: number) => void) {
    super()
    this.#expired = expired
  }
  override due(nowMs: number): void {
    this.#expired(nowMs)
  }
}

export class TimerWheel {
  readonly #clocks: Clocks
  /** Made when first needed. */
  readonly #rings: (Ring | undefined)[] = new Array<Ring | undefined>(SLOTS).fill(undefined)
  #count = 0
  #timer: Timer | null = null
  #armedMs = Number.POSITIVE_INFINITY
  /** All that was due up to here has been called. */
  #firedMs: number
  #keepAlive = false
  /** The latest deadline that is near: the timer ticks until then. */
  #watchUntilMs = 0
  /** The timer should have fired by then. */
  #expectedMs = Number.POSITIVE_INFINITY
  /** Deadlines that are due, and wait for pending I/O to be handled first. */
  readonly #deferred: Deadline[] = []

  constructor(clocks: Clocks) {
    this.#clocks = clocks
    this.#firedMs = clocks.monotonicMs()
  }

  /** How many wait. */
  get count(): number {
    return this.#count
  }

  /** Sets (or moves) the moment at which `item` is called, on the monotonic clock. */
  set(item: WheelEntry, dueMs: number): void {
    if (item.slot >= 0) this.#unlink(item)
    if (!(item instanceof Deadline)) {
      this.#link(item, dueMs)
      return
    }
    const nowMs = this.checkStall()
    const watchMs = item.deadlineMs - WATCH_MS
    item.callMs = dueMs
    if (watchMs > nowMs) {
      this.#link(item, Math.min(dueMs, watchMs))
      return
    }
    this.#watchUntilMs = Math.max(this.#watchUntilMs, item.deadlineMs)
    if (nowMs + TICK_MS < this.#armedMs) this.#arm(nowMs + TICK_MS)
    this.#link(item, dueMs)
  }

  /** Starts (or restarts) a timeout. */
  start(timeout: Timeout, afterMs: number): void {
    timeout.deadlineMs = this.checkStall() + afterMs
    timeout.extensions = 0
    this.set(timeout, timeout.deadlineMs)
  }

  /** Postpones deadlines if the process has just stalled, and returns the time. Call it before reading a deadline outside `due`. */
  checkStall(): number {
    const nowMs = this.#clocks.monotonicMs()
    if (nowMs - this.#expectedMs < LATE_MS) return nowMs
    const fromMs = this.#expectedMs - TICK_MS
    this.#expectedMs = nowMs + TICK_MS
    for (const item of this.#deferred) if (item.slot === -2) extend(item, fromMs, nowMs)
    for (const ring of this.#rings) {
      if (ring === undefined) continue
      for (let item = ring.next; item !== ring; item = item.next) {
        if (item instanceof Deadline) extend(item, fromMs, nowMs)
      }
    }
    return nowMs
  }

  #link(item: WheelEntry, dueMs: number): void {
    item.dueMs = dueMs
    item.slot = Math.floor(Math.max(dueMs, this.#firedMs) / SLOT_MS) % SLOTS
    this.#rings[item.slot] ??= new Ring()
    const ring = this.#rings[item.slot]!
    item.previous = ring.previous
    item.next = ring
    ring.previous.next = item
    ring.previous = item
    this.#count++
    if (dueMs < this.#armedMs) this.#arm(dueMs)
  }

  /** Takes it away; nothing happens when it is not there. */
  clear(item: WheelEntry): void {
    if (item.slot >= 0) this.#unlink(item)
    item.slot = -1
    // The timer stays as it is: what is next is found when it fires, so that a request in flight alone needs no timer of its own.
  }

  /** Whether the process shall stay alive for what is waited for. */
  setKeepAlive(on: boolean): void {
    this.#keepAlive = on
    this.#timer?.hold(on)
  }

  #unlink(item: WheelEntry): void {
    item.previous.next = item.next
    item.next.previous = item.previous
    item.next = item
    item.previous = item
    item.slot = -1
    this.#count--
  }

  #arm(dueMs: number): void {
    this.#timer?.cancel()
    const nowMs = this.checkStall()
    this.#armedMs = dueMs
    this.#expectedMs = Math.max(dueMs, nowMs)
    this.#timer = this.#clocks.after(dueMs - nowMs, () => this.#fire())
    if (this.#keepAlive) this.#timer.hold(true)
  }

  #fire(): void {
    const nowMs = this.checkStall()
    this.#timer = null
    const dueItems = this.#takeDue(nowMs)
    this.#armedMs = Number.POSITIVE_INFINITY
    this.#expectedMs = Number.POSITIVE_INFINITY
    for (const item of dueItems) {
      // Node runs timers before it reads sockets, and the answer may be there already.
      if (item instanceof Deadline && this.#deferred.push(item) === 1) this.#clocks.soon(() => this.#callDeferred())
    }
    const ticks = nowMs < this.#watchUntilMs || this.#deferred.length > 0
    if (this.#count + this.#deferred.length > 0)
      this.#arm(Math.max(this.#earliest(nowMs, ticks ? TICK_MS : (SLOTS - 1) * SLOT_MS), nowMs))
    for (const item of dueItems) {
      if (item.slot !== -2 || item instanceof Deadline) continue
      item.slot = -1
      item.due(nowMs)
    }
  }

  #callDeferred(): void {
    const nowMs = this.checkStall()
    for (const item of this.#deferred.splice(0)) {
      if (item.slot !== -2) continue
      item.slot = -1
      if (item.callMs > nowMs) this.set(item, item.callMs)
      else item.due(nowMs)
    }
  }

  /** What is due, in order of its moment. Slots passed since the last fire are walked once, whatever they hold for later rounds stays. */
  #takeDue(nowMs: number): WheelEntry[] {
    const found: WheelEntry[] = []
    const first = Math.floor(this.#firedMs / SLOT_MS)
    const last = Math.floor(nowMs / SLOT_MS)
    const slots = Math.min(last - first + 1, SLOTS)
    this.#firedMs = nowMs
    for (let i = 0; i < slots; i++) {
      const ring = this.#rings[(last - i) % SLOTS]
      if (ring === undefined) continue
      for (let item = ring.next; item !== ring; ) {
        const after = item.next
        if (item.dueMs <= nowMs) {
          this.#unlink(item)
          item.slot = -2
          found.push(item)
        }
        item = after
      }
    }
    return found.sort((a, b) => a.dueMs - b.dueMs)
  }

  /** The earliest moment within `withinMs`, which is less than one round, or the end of that time. */
  #earliest(nowMs: number, withinMs: number): number {
    const untilMs = nowMs + withinMs
    const first = Math.floor(nowMs / SLOT_MS)
    for (let i = 0; (first + i) * SLOT_MS < untilMs; i++) {
      const ring = this.#rings[(first + i) % SLOTS]
      if (ring === undefined) continue
      const endMs = (first + i + 1) * SLOT_MS
      let earliest = Number.POSITIVE_INFINITY
      for (let item = ring.next; item !== ring; item = item.next) {
        if (item.dueMs < endMs && item.dueMs < earliest) earliest = item.dueMs
      }
      if (earliest < Number.POSITIVE_INFINITY) return Math.min(earliest, untilMs)
    }
    return untilMs
  }
}

/** Gives a deadline the time that it had left when a stall began. */
function extend(item: Deadline, fromMs: number, nowMs: number): void {
  const deadlineMs = nowMs + Math.min(item.deadlineMs - fromMs, WATCH_MS)
  if (deadlineMs <= item.deadlineMs || item.extensions === EXTENSIONS_MAX) return
  item.extensions++
  if (item.callMs >= item.deadlineMs) item.callMs = deadlineMs
  item.deadlineMs = deadlineMs
}

// ensure('2s') is on the hot path of its users: the last text is remembered, so that it is read once.
let lastText = ''
let lastMs = 0

/** Milliseconds of a number, or of the text that was read last; NaN for what has to be read first. Checks nothing. */
export function knownDurationMs(value: Duration): number {
  if (typeof value === 'number') return value
  return value === lastText ? lastMs : Number.NaN
}

/** Like durationMs of the protocol, without the price of reading the same text again. */
export function cachedDurationMs(value: Duration, field: string): number {
  if (value === lastText) return lastMs
  const ms = durationMs(value, field)
  if (typeof value === 'string') {
    lastText = value
    lastMs = ms
  }
  return ms
}
