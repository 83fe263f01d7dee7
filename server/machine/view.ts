/** Read-only views and paginated listings of the state. They use the same expiry predicate as commands. */
import {
  fencingToken,
  type HolderView,
  type LeaseView,
  LIMITS,
  type ShardView,
  type WorkerView,
} from '@leasehold/protocol'
import { shardViewer } from './commands/shards.js'
import { LEASE_STATE, type Lease, slotOf, slotsOf } from './leases/lease.js'
import { isDelayed, isOver } from './leases/succession.js'
import { slotsWanted } from './leases/waiter.js'
import type { Pool } from './pools/pool.js'
import type { Worker } from './pools/worker.js'
import { remainingMs } from './replies.js'
import type { State } from './state.js'

/** Returns at most `max` of the name's holders, oldest first, and how many it has. */
export function holderViews(state: State, name: string, max: number): { holders: HolderView[]; count: number } {
  const holders: HolderView[] = []
  const first = state.leases.firstToExpire(name)
  if (first === undefined) return { holders, count: 0 }
  // Counting the live holders requires a full scan only if some expired or revoked holders have not been swept yet.
  const allVisible = !state.time.hasExpired(first.endMs) && state.backlog.revokes.get(name) === undefined
  let count = 0
  for (const lease of state.leases.holders(name)) {
    if (allVisible && count === max) return { holders, count: state.leases.holderCount(first) }
    const seen = holderView(state, lease)
    if (seen !== null && count++ < max) holders.push(seen)
  }
  return { holders, count }
}

/** Returns null if the holder is gone, even if its row has not been swept yet. */
export function holderView(state: State, lease: Lease): HolderView | null {
  let { endMs } = lease
  let what: HolderView['state'] = lease.state === LEASE_STATE.held ? 'held' : 'offered'
  if (isOver(state, lease)) {
    const lostMs = state.backlog.revokeOf(lease)?.atMs ?? endMs
    if (!isDelayed(state, lease, lostMs)) return null
    endMs = lostMs + lease.lockDelayMs
    what = 'delayed'
  } else if (lease.state === LEASE_STATE.delayed) what = 'delayed'
  return {
    holder: lease.holder,
    token: fencingToken(lease.token),
    slot: slotOf(lease),
    slots: slotsOf(lease),
    ttlMs: lease.ttlMs,
    remainingMs: remainingMs(endMs, state.time.nowMs),
    state: what,
    meta: lease.meta,
  }
}

/** Includes at most `holdersMax` holders. Returns null if the lease is free. */
export function leaseView(state: State, name: string, holdersMax: number): LeaseView | null {
  const { holders, count } = holderViews(state, name, holdersMax)
  return count === 0 ? null : viewOf(state, name, holders[0]!, count, holders.slice(1))
}

/** A view that describes only the holder with this token. Returns null if the name has no such holder. */
export function leaseViewByToken(state: State, name: string, token: number): LeaseView | null {
  const lease = state.leases.byToken(token)
  const seen = lease?.name === name ? holderView(state, lease) : null
  return seen === null ? null : viewOf(state, name, seen, holderViews(state, name, 1).count, [])
}

function viewOf(state: State, name: string, first: HolderView, holderCount: number, others: HolderView[]): LeaseView {
  const { holder, token, ttlMs, remainingMs, meta, slot, slots } = first
  const waiters = state.waiters.countOf(name)
  return {
    name,
    holder,
    token,
    ttlMs,
    remainingMs,
    state: first.state,
    waiters,
    meta,
    slot,
    slots,
    holderCount,
    others,
  }
}

export interface WaiterView {
  readonly holder: string
  readonly priority: number
  readonly slots: number
  readonly ttlMs: number
  /** Time until the wait ends without a grant. */
  readonly remainingMs: number
  readonly connected: boolean
  /** Unix time in seconds at which the wait began, or 0 if that is unknown. */
  readonly sinceS: number
  readonly meta: string | null
}

/** Returns the first `limit` of the name's waiters, in the order of service, and how many it has. */
export function waiterViews(state: State, name: string, limit: number): { waiters: WaiterView[]; count: number } {
  const waiters = state.waiters.front(name, limit).map((waiter) => {
    const { holder, priority, ttlMs, endMs, lostMs, meta, sinceS } = waiter
    const left = Math.min(remainingMs(endMs, state.time.nowMs), LIMITS.waitMsMax)
    const slots = slotsWanted(waiter)
    return { holder, priority, slots, ttlMs, remainingMs: left, connected: lostMs < 0, meta, sinceS }
  })
  return { waiters, count: state.waiters.countOf(name) }
}

/** Lists at most `limit` leases whose names come after `after`, each with only its oldest holder. */
export function listLeases(state: State, { prefix, after, limit }: PageQuery) {
  const leases: LeaseView[] = []
  let last: string | null = null
  for (const name of state.leases.from(after !== null && after > prefix ? after : prefix)) {
    if (!name.startsWith(prefix)) break
    if (name === after) continue
    const seen = leaseView(state, name, 1)
    if (seen === null) continue
    if (leases.length === limit) return { leases, next: last }
    leases.push(seen)
    last = name
  }
  return { leases, next: null }
}

/** Selects at most `limit` names that start with `prefix` and come after `after`. */
export interface PageQuery {
  readonly prefix: string
  readonly after: string | null
  readonly limit: number
}

interface NamedRows<Row, View> {
  get(name: string): Row | null
  from(name: string): Iterable<string>
  view(row: Row): View
}

/** Lists one page of quotas or pools. */
export function listPage<Row, View extends { name: string }>(
  all: NamedRows<Row, View>,
  { prefix, after, limit }: PageQuery,
) {
  const rows: View[] = []
  for (const name of all.from(after !== null && after > prefix ? after : prefix)) {
    if (!name.startsWith(prefix)) break
    if (name === after) continue
    if (rows.length === limit) return { rows, next: rows.at(-1)!.name }
    rows.push(all.view(all.get(name)!))
  }
  return { rows, next: null }
}

export function workerView({ time }: State, worker: Worker): WorkerView {
  const { id, nextZone: zone, nextWeight: weight, state, token, principal, ttlMs, endMs, meta, cordoned } = worker
  return {
    id,
    zone,
    weight,
    state,
    token,
    principal,
    ttlMs,
    remainingMs: remainingMs(endMs, time.nowMs),
    meta,
    cordoned,
  }
}

export interface TenantShard {
  readonly tenant: string
  readonly shard: ShardView
}

/** Lists at most `limit` shards whose tenants come after `after`. */
export function listShards({ pools }: State, pool: Pool, { after, limit }: Omit<PageQuery, 'prefix'>) {
  const shards: TenantShard[] = []
  const shardOf = shardViewer(pool)
  for (const tenant of pools.shards.tenantsFrom(pool.name, after ?? '')) {
    if (tenant === after) continue
    if (shards.length === limit) return { shards, next: shards.at(-1)!.tenant }
    shards.push({ tenant, shard: shardOf(pools.shards.get(pool.name, tenant)!) })
  }
  return { shards, next: null }
}
