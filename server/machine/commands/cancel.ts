/**
 * Handles CancelWait, which a client sends when it abandons an acquire. Removes the waiter, releases any grant or offer
 * that raced with the cancellation, and records the request as canceled so that a late retry is never granted.
 */
import { type CancelWait, LEASE_OPS, type Reply } from '@leasehold/protocol'
import { OUTCOME, type RequestRecord, wasEvicted } from '../idempotency/record.js'
import { LEASE_STATE } from '../leases/lease.js'
import { endGrant, expireIfDue } from '../leases/succession.js'
import { ok, staleReply } from '../replies.js'
import type { State } from '../state.js'
import { tooManyRecords } from './once.js'
import { findGrant } from './tokens.js'

const canceled = (matched: boolean): Reply => ok(LEASE_OPS.cancelWait.reply, { matched })

export function cancelWait(state: State, command: CancelWait): Reply {
  const { principal, key } = command
  const scope = state.scopes.find(principal, command.scope)
  const record = scope === null ? null : state.records.find(scope, key)
  if (record !== null) {
    cancelRecord(state, record, principal)
    // A record without a digest was left by an earlier cancel, so repeating a cancel gives the same reply.
    return canceled(record.digest !== -1)
  }
  if (scope !== null && typeof key === 'number' && key < state.scopes.lowestOf(scope)) return canceled(false)
  // The acquire itself may still arrive.
  if (state.scopes.isFull(principal)) return tooManyRecords(state, principal)
  const opened = scope ?? state.scopes.open(principal, command.scope)
  state.records.settle(state.records.create(opened, key, -1), OUTCOME.canceled)
  return canceled(false)
}

function cancelRecord(state: State, record: RequestRecord, principal: string): void {
  // Process a pending expiry first: it may turn this waiter into an offer.
  if (record.outcome === OUTCOME.queued) expireIfDue(state, state.waiters.get(record.ref)!.name)
  if (record.outcome === OUTCOME.granted) {
    const found = state.leases.byToken(record.ref)
    if (found === undefined || found.state === LEASE_STATE.delayed) return
    const lease = findGrant(state, found.name, record.ref)
    if (lease !== undefined)
      endGrant(state, lease, { type: 'released', reason: 'released', cause: 'gave-up', principal })
    return
  }
  if (record.outcome === OUTCOME.queued) {
    const waiter = state.waiters.get(record.ref)!
    state.waiters.remove(waiter)
    state.settle(waiter.id, staleReply())
    state.records.settle(record, OUTCOME.canceled)
  } else if (wasEvicted(record)) state.records.settle(record, OUTCOME.canceled)
}
