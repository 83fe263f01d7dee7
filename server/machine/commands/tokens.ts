/**
 * Handles Renew (which also claims an offer), Release and Transfer. They identify their grant by its fencing token, so
 * they need no idempotency record.
 */
import type { LossReason, Release, Renew, Reply, Transfer } from '@leasehold/protocol'
import { LEASE_STATE, type Lease } from '../leases/lease.js'
import { endGrant, expireIfDue, firstConnected, transferTo } from '../leases/succession.js'
import { granted, handedOver, lost, rejected } from '../replies.js'
import type { State } from '../state.js'

export function renew(state: State, command: Renew): Reply {
  const lease = findLease(state, command.name, command.token)
  if (!isGrant(lease, command.token)) return lost(command.token, lossReason(state, lease, command.name, command.token))
  const { nowMs } = state.time
  const endMs = nowMs + lease.ttlMs
  if (lease.state === LEASE_STATE.offered) {
    state.events.emit('granted', lease, null, 'claim', command.principal, false)
    state.leases.claim(lease, endMs)
  } else state.leases.renew(lease, endMs)
  return granted(lease, nowMs, false)
}

export function release(state: State, command: Release): Reply {
  const lease = findLease(state, command.name, command.token)
  if (isGrant(lease, command.token)) {
    endGrant(state, lease, { type: 'released', reason: 'released', cause: 'release', principal: command.principal })
    return handedOver(false)
  }
  const reason = lossReason(state, lease, command.name, command.token)
  return reason === 'released' ? handedOver(true) : lost(command.token, reason)
}

export function transfer(state: State, command: Transfer): Reply {
  const { name, token, to, principal } = command
  const lease = findLease(state, name, token)
  if (!isGrant(lease, token)) {
    const reason = lossReason(state, lease, name, token)
    const sameTo = reason === 'transferred' && state.tombstones.find(token, state.time.nowMs)?.to === to
    return sameTo ? handedOver(true) : lost(token, reason)
  }
  const waiter = firstConnected(state, name, to) ?? state.waiters.firstByHolder(name, to, state.time.nowMs)
  if (waiter === null) return rejected('NO_SUCH_WAITER', `no waiter for ${name} has the holder name ${to}`)
  transferTo(state, lease, waiter, principal)
  return handedOver(false)
}

/**
 * Returns the row as `expireIfDue` does, but tries the fencing token first. With a million leases, the lookup by name
 * would be the most expensive part of a renewal.
 */
function findLease(state: State, name: string, token: number): Lease | undefined {
  const lease = state.leases.byToken(token)
  return lease?.name === name && !state.time.hasExpired(lease.endMs) ? lease : expireIfDue(state, name)
}

/** Whether the row is the live grant or offer with this fencing token. Expiry must already have been processed. */
export function isGrant(lease: Lease | undefined, token: number): lease is Lease {
  return lease !== undefined && lease.token === token && lease.state !== LEASE_STATE.delayed
}

/** Explains why `token` is not the live grant of `name`. `lease` is the current row of that name. */
export function lossReason(state: State, lease: Lease | undefined, name: string, token: number): LossReason {
  const tombstone = state.tombstones.find(token, state.time.nowMs)
  if (tombstone !== null) return tombstone.name === name ? tombstone.reason : 'unknown'
  if (lease === undefined || lease.token <= token) return 'unknown'
  // The token is older than the current grant. Assume it belonged to this name, unless another name still uses it.
  return state.leases.byToken(token) === undefined ? 'superseded' : 'unknown'
}
