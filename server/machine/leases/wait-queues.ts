/**
 * The wait queues of all leases, ordered by priority and then by arrival. Callers limit a queue to 10,000 waiters, so a
 * sorted array is fast enough.
 */
import { GenerationalMap } from '../collections/generational-map.js'
import { TimerWheel } from '../collections/timer-wheel.js'
import { Table } from '../tables/table.js'
import type { Backlog } from './backlog.js'
import { NO_DEADLINE, type Waiter, waiterCodec } from './waiter.js'
import { WaiterCallers } from './waiter-callers.js'

const NO_WAITERS: readonly Waiter[] = []

/** The higher priority first, then the earlier arrival. */
const precedes = (a: Waiter, b: Waiter) => a.priority > b.priority || (a.priority === b.priority && a.id < b.id)

/** The waiter's index in the queue, or the index at which to insert it. */
function positionOf(queue: readonly Waiter[], waiter: Waiter): number {
  let low = 0
  let high = queue.length
  while (low < high) {
    const mid = (low + high) >>> 1
    if (precedes(queue[mid]!, waiter)) low = mid + 1
    else high = mid
  }
  return low
}

export class WaitQueues {
  readonly table = new Table(waiterCodec)
  readonly callers = new WaiterCallers()
  readonly #timers = new TimerWheel<Waiter>((waiter) => waiter.id)
  /** By lease name. Empty queues are removed. */
  readonly #queues = new GenerationalMap<string, Waiter[]>()
  /** By lease name, the number of waiters with `slots` above 1. Only they can be admitted next to a holder. */
  readonly #sharing = new Map<string, number>()
  /** By lease name, the results of `longestWaiting`. Only reads fill it, and a change to a queue drops its entry. */
  readonly #longest = new Map<string, Waiter>()
  readonly #backlog: Backlog

  constructor(backlog: Backlog) {
    this.#backlog = backlog
  }

  /** Has admission run again for this name. Every change to a queue calls this, and so must the end of a holder. */
  recheck(name: string): void {
    if (this.#sharing.has(name)) this.#backlog.mark(name)
  }

  get(id: number): Waiter | undefined {
    return this.table.get(String(id))
  }

  isUnlimited(id: number): boolean {
    return this.get(id)!.deadlineMs === NO_DEADLINE
  }

  countOf(name: string): number {
    return this.#queues.get(name)?.length ?? 0
  }

  /** In the order of service. */
  queueOf(name: string): readonly Waiter[] {
    return this.#queues.get(name) ?? NO_WAITERS
  }

  /** The first `count` waiters, in the order of service. */
  front(name: string, count: number): Waiter[] {
    return this.#queues.get(name)?.slice(0, count) ?? []
  }

  first(name: string): Waiter | null {
    return this.#queues.get(name)?.[0] ?? null
  }

  /** It need not be the first in the queue: it may have a low priority, or have lost its place. */
  longestWaiting(name: string): Waiter | null {
    const queue = this.#queues.get(name)
    if (queue === undefined) return null
    if (queue.length === 1) return queue[0]!
    const longest =
      this.#longest.get(name) ?? queue.reduce((a, b) => ((a.sinceS - b.sinceS || a.id - b.id) < 0 ? a : b))
    this.#longest.set(name, longest)
    return longest
  }

  /** Yields each queue with its lease's name. Queues may change during iteration; new ones may be left out. */
  *queues(): Generator<readonly [string, readonly Waiter[]], void> {
    // A Map also iterates over entries that are added meanwhile, which under load might never end.
    let left = this.#queues.size
    for (const name of this.#queues.all().keys()) {
      if (left-- === 0) return
      const queue = this.#queues.get(name)
      if (queue !== undefined) yield [name, queue]
    }
  }

  /** The first connected waiter that has not timed out. If `holder` is not null, only waiters with that name count. */
  firstConnected(name: string, holder: string | null, nowMs: number): Waiter | null {
    for (const waiter of this.#queues.get(name) ?? []) {
      if (waiter.lostMs < 0 && waiter.endMs > nowMs && (holder === null || waiter.holder === holder)) return waiter
    }
    return null
  }

  /** The first waiter with this holder name that has not timed out, connected or not. */
  firstByHolder(name: string, holder: string, nowMs: number): Waiter | null {
    return this.#queues.get(name)?.find((waiter) => waiter.holder === holder && waiter.endMs > nowMs) ?? null
  }

  add(waiter: Waiter): void {
    this.table.insert(String(waiter.id), waiter)
    this.#index(waiter)
  }

  remove(waiter: Waiter): void {
    this.table.remove(String(waiter.id), waiter)
    this.#timers.remove(waiter)
    this.callers.remove(waiter)
    this.#longest.delete(waiter.name)
    const queue = this.#queues.get(waiter.name)!
    if (queue.length === 1) this.#queues.delete(waiter.name)
    else if (queue[0] === waiter) queue.shift()
    else queue.splice(positionOf(queue, waiter), 1)
    if (waiter.slots !== undefined) this.#countSharing(waiter.name, -1)
    this.recheck(waiter.name)
  }

  /** Marks the waiter as disconnected. It times out at `untilMs` or at its deadline, whichever is earlier. */
  disconnect(waiter: Waiter, nowMs: number, untilMs: number): void {
    waiter.lostMs = nowMs
    waiter.endMs = Math.min(waiter.deadlineMs, untilMs)
    this.#timers.reschedule(waiter)
    this.table.touch(waiter)
    this.recheck(waiter.name)
  }

  /** Marks the waiter as connected again, now through `member`. */
  reconnect(waiter: Waiter, member: string): void {
    this.callers.remove(waiter)
    waiter.member = member
    this.callers.add(waiter)
    waiter.lostMs = -1
    waiter.endMs = waiter.deadlineMs
    this.table.touch(waiter)
    this.recheck(waiter.name)
  }

  setGroups(waiter: Waiter, groups: Waiter['groups']): void {
    if (waiter.groups === groups) return
    const bytesBefore = this.table.bytesOf(waiter)
    this.callers.remove(waiter)
    waiter.groups = groups
    this.callers.add(waiter)
    this.table.resized(waiter, bytesBefore)
    this.table.touch(waiter)
  }

  /** Returns the first timed-out waiter in (end, arrival) order, without removing it. */
  due(nowMs: number): Waiter | null {
    return this.#timers.peek(nowMs)
  }

  /** Call once, after all rows are loaded. */
  buildIndexes(nowMs: number): void {
    this.#timers.peek(nowMs) // Advance the wheel first, so that each row is scheduled only once.
    const inOrder = [...this.table.values()].sort((a, b) => a.id - b.id)
    for (const waiter of inOrder) this.#index(waiter)
  }

  #index(waiter: Waiter): void {
    this.#timers.add(waiter)
    this.callers.add(waiter)
    this.#longest.delete(waiter.name)
    const queue = this.#queues.get(waiter.name)
    if (queue === undefined) this.#queues.add(waiter.name, [waiter])
    else queue.splice(positionOf(queue, waiter), 0, waiter)
    if (waiter.slots !== undefined) this.#countSharing(waiter.name, 1)
    this.recheck(waiter.name)
  }

  #countSharing(name: string, change: number): void {
    const count = (this.#sharing.get(name) ?? 0) + change
    if (count === 0) this.#sharing.delete(name)
    else this.#sharing.set(name, count)
  }
}
