/**
 * Scenarios for the pool sweeps: a poisonous tenant, and the replacement of a fleet. They run the state machine in
 * simulated time.
 */
import {
  FORMATS,
  OK,
  type PoolClass,
  type PoolSpec,
  Sharder,
  shardSizeOf,
  targetsOf,
  WORKER,
} from '@leasehold/protocol'
import type { Test } from 'tap'
import { assign, POOL, PoolFixture } from './fixture.js'

const STEP_MS = 20_000
const TTL_MS = 50_000
export const MINUTE_MS = 60_000
const TENANTS = Array.from({ length: 30 }, (_, i) => `tenant-${i}`)

export interface Shape {
  readonly n: number
  readonly k: number
  readonly r: number
  readonly class: PoolClass
  readonly zones: number
}

/** A pool of `n` workers that are up, with tenants. */
export class Fleet extends PoolFixture {
  readonly tenants: readonly string[]
  readonly zones = new Map<string, string>()
  readonly shape: Shape

  constructor(shape: Shape, spec: Partial<PoolSpec> = {}, format = FORMATS.max) {
    const { n, k, r, zones } = shape
    super(
      { shardSize: k, replacementsMax: r, class: shape.class, workersMax: 2 * n + 4 * (k + r), ...spec },
      {},
      format,
    )
    this.shape = shape
    this.ttlMs = TTL_MS
    for (let i = 0; i < n; i++) this.join(`w${i}`, `z${i % zones}`)
    this.advance(MINUTE_MS)
    this.tenants = shape.class === 'stateless' ? TENANTS : TENANTS.filter((one) => this.do(assign(one)).code === OK)
  }

  override join(worker: string, zone = 'z0'): void {
    super.join(worker, zone)
    this.zones.set(worker, zone)
  }

  advance(ms: number, each: () => void = () => {}): void {
    for (let doneMs = 0; doneMs < ms; doneMs += STEP_MS) {
      this.step(STEP_MS)
      each()
    }
  }

  /** The workers that a client sends the tenant's requests to. */
  targets(tenant: string): string[] {
    const { map } = this
    const { workers, spec } = map
    if (spec.class === 'isolated') return this.machine.shard(POOL, tenant)!.workers.filter((id) => id !== '')
    const serving = workers.filter(({ state }) => state !== WORKER.forgotten).length
    const size = shardSizeOf(map, tenant)
    const shard = new Sharder(workers, size, spec.replacementsMax).shardOf(tenant)
    return targetsOf(shard, workers, size + spec.replacementsMax, serving).map((at) => workers[at]!.id)
  }

  /** The tenants that have fewer than k live workers. */
  get underserved(): string[] {
    const stateless = this.shape.class === 'stateless' ? this.shards(this.tenants) : null
    const live = (tenant: string) => (stateless?.get(tenant) ?? this.targets(tenant)).filter((id) => this.alive.has(id))
    return this.tenants.filter((tenant) => live(tenant).length < this.shape.k)
  }
}

export const ENDS = ['crash', 'dispose'] as const
/** Whether killed workers are restarted: under which id, and before or after they are forgotten. */
export const RESTARTS = ['never', 'same id soon', 'same id late', 'new id soon', 'new id late'] as const
type End = (typeof ENDS)[number] | 'fail'
type Restart = (typeof RESTARTS)[number]

export interface Damage {
  /** Distinct worker ids. */
  readonly killed: number
  /** The most that were dead at one time. */
  readonly deadMax: number
}

/** A tenant kills every worker that it is sent to. */
export function poison(fleet: Fleet, end: End, restart: Restart, forMs: number, tenant = fleet.tenants[0]!): Damage {
  const killed = new Set<string>()
  const restarts: { readonly id: string; readonly atMs: number }[] = []
  let deadMax = 0
  fleet.advance(forMs, () => {
    for (const id of fleet.targets(tenant).filter((one) => fleet.alive.has(one))) {
      fleet[end](id)
      killed.add(id)
      // A crashed worker's id is held until its ttl ends.
      const soonMs = restart === 'same id soon' && end === 'crash' ? TTL_MS + STEP_MS : 0
      if (restart !== 'never')
        restarts.push({ id, atMs: fleet.nowMs + (restart.endsWith('late') ? 3 * MINUTE_MS : soonMs) })
    }
    deadMax = Math.max(deadMax, fleet.shape.n - fleet.alive.size)
    while (restarts[0] !== undefined && restarts[0].atMs <= fleet.nowMs) {
      const { id } = restarts.shift()!
      fleet.join(restart.startsWith('same') ? id : `v${fleet.zones.size}`, fleet.zones.get(id))
    }
  })
  return { killed: killed.size, deadMax }
}

/** Checks the bounds that protocol/spec/pools.md states. */
export function sweepContainment(t: Test, shape: Shape, forMs: number): void {
  const reach = shape.class === 'isolated' ? shape.k : shape.k + shape.r
  const failures: string[] = []
  for (const end of ENDS) {
    for (const restart of RESTARTS) {
      const { killed, deadMax } = poison(new Fleet(shape), end, restart, forMs)
      const newIds = restart.startsWith('new')
      // The CLI warns about such a pool: the tenant reaches most of it anyway.
      if (newIds && shape.class === 'stateless' && shape.n < 2 * reach) continue
      const bound = !newIds ? reach : shape.class === 'isolated' ? Number.POSITIVE_INFINITY : 4 * reach
      if (killed > bound || deadMax > reach) failures.push(`${end}, ${restart}: ${killed} killed, ${deadMax} at once`)
    }
  }
  t.same(failures, [], JSON.stringify(shape))
}

type Order = (fleet: Fleet, stop: (i: number) => void, start: (i: number) => void) => void

const all = ({ shape }: Fleet, act: (i: number) => void): void => {
  for (let i = 0; i < shape.n; i++) act(i)
}
const atOnce =
  (first: 'old' | 'new', pauseMs: number): Order =>
  (fleet, stop, start) => {
    all(fleet, first === 'old' ? stop : start)
    fleet.advance(pauseMs)
    all(fleet, first === 'old' ? start : stop)
  }
/** In `batches` steps at most. */
const rolling =
  (first: 'old' | 'new', batches: number, pauseMs: number): Order =>
  (fleet, stop, start) => {
    const size = Math.ceil(fleet.shape.n / batches)
    for (let from = 0; from < fleet.shape.n; from += size) {
      for (const act of first === 'old' ? [stop, start] : [start, stop]) {
        for (let i = from; i < Math.min(from + size, fleet.shape.n); i++) act(i)
        fleet.advance(pauseMs)
      }
    }
  }

const ORDERS: Readonly<Record<string, Order>> = {
  'old first, new at once': atOnce('old', 0),
  'old first, new later': atOnce('old', 5 * MINUTE_MS),
  'new first, old at once': atOnce('new', 0),
  'new first, old later': atOnce('new', 5 * MINUTE_MS),
  'rolling, old first': rolling('old', 12, 2 * MINUTE_MS),
  'rolling, new first': rolling('new', 12, 2 * MINUTE_MS),
  'rolling fast, old first': rolling('old', 4, STEP_MS),
  'rolling fast, new first': rolling('new', 4, STEP_MS),
}

/**
 * Replaces the fleet twice in each order. `full`: workersMax leaves no room for a second fleet, so the old one has to
 * stop first.
 */
export function sweepReplacement(t: Test, shape: Shape, full = false): void {
  const failures: string[] = []
  for (const [name, order] of Object.entries(ORDERS)) {
    if (full && name.includes('new first')) continue
    for (const end of [...ENDS, 'leave'] as const) {
      // A full pool rejects a join until the crashed worker's ttl has ended.
      if (full && end === 'crash' && /at once|fast/.test(name)) continue
      const fleet = new Fleet(shape, full ? { workersMax: shape.n } : {})
      for (const [old, next] of [
        ['w', 'x'],
        ['x', 'y'],
      ]) {
        order(
          fleet,
          (i) => fleet[end](`${old}${i}`),
          (i) => fleet.join(`${next}${i}`, `z${i % shape.zones}`),
        )
        fleet.advance(4 * MINUTE_MS)
        const settled = () => fleet.view.up === shape.n && fleet.underserved.length === 0
        // Workers that were killed one by one may leave tombstones for an hour. So may the last ones to be disposed of
        // beside a new fleet.
        const oneByOne = name.startsWith('rolling') || (end === 'dispose' && name.startsWith('new first'))
        if (!settled() && end !== 'leave' && oneByOne) fleet.advance(60 * MINUTE_MS)
        const { up, down, frozen } = fleet.view
        if (settled() && down === 0 && !frozen) continue
        failures.push(
          `${name}, ${end}, to ${next}: ${JSON.stringify({ up, down, frozen, underserved: fleet.underserved.length })}`,
        )
      }
    }
  }
  t.same(failures, [], `${JSON.stringify(shape)}${full ? ', full' : ''}`)
}

/** Every combination in which a shard fits the pool. */
export function shapes(sizes: readonly number[], settings: readonly (readonly [k: number, r: number])[]): Shape[] {
  return sizes.flatMap((n, i) =>
    settings
      .filter(([k]) => k <= n)
      .flatMap(([k, r], j) =>
        (['stateless', 'isolated'] as const).map((kind) => ({
          n,
          k,
          r,
          class: kind,
          zones: (i + j) % 2 === 0 ? 1 : 3,
        })),
      ),
  )
}
