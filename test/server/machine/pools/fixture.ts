/** A machine with one pool, and helpers to make workers join, check in, crash and leave. */
import type { PoolMap, PoolSpec, PoolView, Reply, RequestToken } from '@leasehold/protocol'
import { checkPoolSpec, FORMATS, INTERNAL_OP, OK, OP, sharderOf, WORKER } from '@leasehold/protocol'
import type { MachineLimits } from '@leasehold/server/machine'
import { detailOf, tokenOf } from '../../../support/replies.js'
import { Driver, register, timeEntry } from '../driver.js'
import type { PoolCommand } from '../model/pools.js'

export const POOL = 'ingest'
export const TTL_MS = 10_000
const principal = 'p'

type Command<Op extends PoolCommand['op']> = Extract<PoolCommand, { readonly op: Op }>

export const setPool = (spec: Partial<PoolSpec> = {}, more: Partial<Command<typeof OP.poolSet>> = {}) => {
  const command: Command<typeof OP.poolSet> = {
    op: OP.poolSet,
    principal,
    name: POOL,
    spec: checkPoolSpec(spec),
    request: null,
    ...more,
  }
  return command
}
export const join = (worker: string, more: Partial<Command<typeof OP.workerJoin>> = {}) => {
  const command: Command<typeof OP.workerJoin> = {
    op: OP.workerJoin,
    principal,
    name: POOL,
    worker,
    zone: 'a',
    weight: 1,
    ttlMs: TTL_MS,
    request: null,
    ...more,
  }
  return command
}
export const checkIn = (worker: string, token: number): PoolCommand => {
  return { op: OP.workerCheckIn, principal, name: POOL, worker, token }
}
export const leave = (worker: string, token: number): PoolCommand => {
  return { op: OP.workerLeave, principal, name: POOL, worker, token }
}
export const dispose = (worker: string, token: number): PoolCommand => {
  return { op: OP.workerLeave, principal, name: POOL, worker, token, disposed: true }
}
export const fail = (worker: string, token: number): PoolCommand => {
  return { op: OP.workerLeave, principal, name: POOL, worker, token, disposed: true, crashed: true }
}
export const keepPlace = (worker: string, token: number): PoolCommand => {
  return { op: OP.workerLeave, principal, name: POOL, worker, token, keepPlace: true }
}
export const cordon = (worker: string, cordoned = true, request: RequestToken | null = null): PoolCommand => {
  return { op: OP.workerCordon, principal, name: POOL, worker, cordoned, request }
}
export const setSize = (tenant: string, size: number | null, request: RequestToken | null = null): PoolCommand => {
  return { op: OP.shardSizeSet, principal, name: POOL, tenant, size, request }
}
export const assign = (tenant: string): PoolCommand => {
  return { op: OP.shardAssign, principal, name: POOL, tenant, request: null }
}
export const free = (tenant: string): PoolCommand => {
  return { op: OP.shardFree, principal, name: POOL, tenant, request: null }
}

export class PoolFixture extends Driver {
  nowMs = 10_000
  /** The TTL for workers that join from now on. */
  ttlMs = TTL_MS
  /** The fencing tokens of the workers that are still checking in. */
  readonly alive = new Map<string, number>()

  constructor(spec: Partial<PoolSpec> = {}, limits: Partial<MachineLimits> = {}, format = FORMATS.max) {
    super(limits)
    const configuration = { voters: ['n1@d'], outgoing: [], learners: [], addresses: { 'n1@d': 'n1:7421' } }
    this.at(this.nowMs, { op: INTERNAL_OP.configure, configuration })
    this.upgrade(format)
    this.do(setPool(spec))
  }

  /** Restarts the only member with a version that supports this format. */
  upgrade(format: number): void {
    this.at(this.nowMs, register('n1', undefined, format))
  }

  do(command: PoolCommand): Reply {
    return this.execute(this.nowMs, command)
  }

  join(worker: string, zone = 'a', weight = 1): void {
    const reply = this.do(join(worker, { zone, weight, ttlMs: this.ttlMs }))
    if (reply.code !== OK) throw new Error(`${worker} did not join: ${detailOf(reply)}`)
    this.alive.set(worker, tokenOf(reply))
  }

  /** Stops the worker's check-ins without notifying the cluster. */
  crash(worker: string): void {
    this.alive.delete(worker)
  }

  leave(worker: string): void {
    this.do(leave(worker, this.alive.get(worker)!))
    this.alive.delete(worker)
  }

  /** Joins under an id that another process may still hold. */
  takeOver(worker: string, more: Partial<Command<typeof OP.workerJoin>> = {}): void {
    const reply = this.do(join(worker, { ttlMs: this.ttlMs, takeover: true, ...more }))
    if (reply.code !== OK) throw new Error(`${worker} did not take over: ${detailOf(reply)}`)
    this.alive.set(worker, tokenOf(reply))
  }

  keepPlace(worker: string): void {
    this.do(keepPlace(worker, this.alive.get(worker)!))
    this.alive.delete(worker)
  }

  /** What `await using` does if leave() was not called. */
  dispose(worker: string): void {
    this.do(dispose(worker, this.alive.get(worker)!))
    this.alive.delete(worker)
  }

  /** What `serve()` does if the work throws. */
  fail(worker: string): void {
    this.do(fail(worker, this.alive.get(worker)!))
    this.alive.delete(worker)
  }

  /** Advances time second by second while live workers check in. Calls `each` after every second. */
  runFor(ms: number, each: () => void = () => {}): void {
    const endMs = this.nowMs + ms
    while (this.nowMs < endMs) {
      this.nowMs = Math.min(endMs, this.nowMs + 1_000)
      const due = Math.round(this.nowMs / 1_000) % 3 === 0
      const checks = due ? [...this.alive].map(([worker, token]) => checkIn(worker, token)) : [timeEntry]
      this.at(this.nowMs, ...checks)
      each()
    }
  }

  /** Advances time in one step, which must be shorter than the TTL, and checks every live worker in. */
  step(ms: number): void {
    this.nowMs += ms
    this.at(this.nowMs, timeEntry, ...[...this.alive].map(([worker, token]) => checkIn(worker, token)))
  }

  get view(): PoolView {
    return this.machine.pool(POOL)!
  }
  get map(): PoolMap {
    return this.machine.poolMap(POOL)!
  }

  stateOf(worker: string): string | undefined {
    const state = this.map.workers.find(({ id }) => id === worker)?.state
    return Object.entries(WORKER).find(([, one]) => one === state)?.[0]
  }

  /** Computes the shards of many tenants from one sharder. */
  shards(tenants: readonly string[]): Map<string, string[]> {
    const { map } = this
    const sharder = sharderOf(map)
    return new Map(tenants.map((one) => [one, sharder.shardOf(one).members.map((at) => map.workers[at]!.id)]))
  }

  shard(tenant: string): string[] {
    return this.shards([tenant]).get(tenant)!
  }
}
