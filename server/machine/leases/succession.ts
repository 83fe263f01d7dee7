/**
 * Ends grants and passes leases to the next waiter. Every grant ends here, which guarantees that it leaves a tombstone,
 * emits an event, and is offered to the queue before a new request can take it.
 */
import { type AuditCause, type AuditType, type LossReason, PRESENCE_FORMAT } from '@leasehold/protocol'
import { OUTCOME } from '../idempotency/record.js'
import { heldBy, offered, rejected } from '../replies.js'
import type { State } from '../state.js'
import { LEASE_STATE, type Lease } from './lease.js'
import type { Waiter } from './waiter.js'

/** How a grant ended. */
interface GrantEnd {
  readonly type: AuditType
  readonly reason: LossReason
  readonly cause: AuditCause
  readonly principal: string
}

/** Returns the name's row after processing a pending expiry, which may offer the lease to a waiter or free it. */
export function expireIfDue(state: State, name: string): Lease | undefined {
  const lease = state.leases.get(name)
  if (lease === undefined || !state.time.hasExpired(lease.endMs)) return lease
  expire(state, lease)
  return state.leases.get(name)
}

/** Ends a grant, an offer or a lock-delay whose time is up. */
export function expire(state: State, lease: Lease): void {
  if (lease.state === LEASE_STATE.delayed) {
    offerOrFree(state, lease, dequeue(state, lease), 'queue')
    return
  }
  const cause = lease.state === LEASE_STATE.held ? 'ttl' : 'unclaimed'
  endGrant(state, lease, { type: 'expired', reason: 'expired', cause, principal: lease.principal })
}

/** Ends a grant or an offer, then starts its lock-delay or offers the lease to the next waiter. */
export function endGrant(state: State, lease: Lease, how: GrantEnd): void {
  addTombstone(state, lease, how.reason, null)
  const delayEndMs = delayEnd(state, lease, how.reason)
  if (delayEndMs > 0 && !state.time.hasExpired(delayEndMs)) {
    state.events.emit(how.type, lease, how.reason, how.cause, how.principal, true)
    state.leases.delay(lease, delayEndMs)
    return
  }
  const waiter = dequeue(state, lease)
  state.events.emit(how.type, lease, how.reason, how.cause, how.principal, waiter === null)
  offerOrFree(state, lease, waiter, 'queue')
}

/** Ends a grant and offers the lease to `waiter`, which must be in its queue. */
export function transferTo(state: State, lease: Lease, waiter: Waiter, principal: string): void {
  addTombstone(state, lease, 'transferred', waiter.holder)
  state.waiters.remove(waiter)
  state.events.emit('transferred', lease, 'transferred', 'transfer', principal, false)
  offerOrFree(state, lease, waiter, 'transfer')
}

/** Removes a waiter before its deadline. If the request is repeated, it joins the end of the queue. */
export function evict(state: State, waiter: Waiter, why: string): void {
  state.waiters.remove(waiter)
  if (waiter.record !== null) state.records.settle(waiter.record, OUTCOME.evicted, waiter.deadlineMs)
  state.settle(waiter.id, rejected('OUTCOME_UNKNOWN', `${why}: retry it with the same request token`))
}

/** Removes a waiter that reached its deadline or stayed disconnected for too long. */
export function timeOut(state: State, waiter: Waiter): void {
  if (waiter.endMs < waiter.deadlineMs) {
    evict(state, waiter, 'the request was removed from the queue because its connection was lost')
    return
  }
  state.waiters.remove(waiter)
  const { record } = waiter
  const lease = state.leases.get(waiter.name)!
  if (record !== null) state.records.settle(record, OUTCOME.held, lease.endMs, lease.holder, lease.meta)
  state.settle(waiter.id, heldBy(lease.holder, lease.endMs, lease.meta, state.time.nowMs, false))
}

function addTombstone(state: State, lease: Lease, reason: LossReason, to: string | null): void {
  state.tombstones.add({ token: lease.token, name: lease.name, reason, to, atMs: state.time.nowMs })
}

/**
 * Returns when the lock-delay ends, or 0 if there is none. It counts from the expiry time, not from the sweep. An offer
 * gets no delay, because no client can be working under it.
 */
function delayEnd(state: State, lease: Lease, reason: LossReason): number {
  if (lease.lockDelayMs === 0 || lease.state !== LEASE_STATE.held) return 0
  if (reason === 'expired') return lease.endMs + lease.lockDelayMs
  return reason === 'revoked' ? state.time.nowMs + lease.lockDelayMs : 0
}

/**
 * Returns the first connected waiter, optionally only under one holder name. Connected waiters go first because an
 * offer to a disconnected one blocks the lease until it expires. Always null before PRESENCE_FORMAT.
 */
export function firstConnected(state: State, name: string, holder: string | null): Waiter | null {
  if (state.meta.row.format < PRESENCE_FORMAT) return null
  return state.waiters.firstConnected(name, holder, state.time.nowMs)
}

/** Removes and returns the next waiter, timing out any expired ones at the head of the queue. */
function dequeue(state: State, lease: Lease): Waiter | null {
  for (;;) {
    const waiter = state.waiters.first(lease.name)
    if (waiter === null) return null
    if (waiter.endMs > state.time.nowMs) {
      const chosen = firstConnected(state, lease.name, null) ?? waiter
      state.waiters.remove(chosen)
      return chosen
    }
    timeOut(state, waiter)
  }
}

function offerOrFree(state: State, lease: Lease, waiter: Waiter | null, cause: AuditCause): void {
  if (waiter === null) {
    state.leases.remove(lease)
    return
  }
  const { nowMs } = state.time
  const endMs = nowMs + Math.min(state.limits.claimWithinMs, waiter.ttlMs)
  state.leases.replace(lease, LEASE_STATE.offered, state.nextToken(), endMs, waiter)
  state.events.emit('offered', lease, null, cause, waiter.principal, false)
  if (waiter.record !== null) state.records.settle(waiter.record, OUTCOME.granted, lease.token)
  state.settle(waiter.id, offered(lease, nowMs, false))
}
