/**
 * Handles the commands with which a session frees its idempotency records, besides the ack mark in its request tokens.
 * Neither adds a record, and a delayed duplicate of either can at most keep one until it expires.
 */
import { LEASE_OPS, type Message, type Reply } from '@leasehold/protocol'
import { OUTCOME } from '../idempotency/record.js'
import { DONE, ok } from '../replies.js'
import type { State } from '../state.js'
import { raiseMark, removeWaiter } from './once.js'

/** Raises the ack mark of a session that has no request to carry it. */
export function acknowledge(state: State, command: Message<'acknowledge'>): Reply {
  if (state.scopes.find(command.principal, command.scope) !== null) raiseMark(state, command.principal, command)
  return DONE
}

/** Exempts a record from the ack mark, so that the mark can pass a request that is still open, or ends the exemption. */
export function keepRecord(state: State, { principal, scope: name, key, keep }: Message<'keepRecord'>): Reply {
  const scope = state.scopes.find(principal, name)
  const record = scope === null ? null : state.records.find(scope, key)
  if (record === null) return ok(LEASE_OPS.keepRecord.reply, { matched: false })
  // Above the mark, only the record stops a duplicate, so it stays until the mark passes it.
  if (keep || key >= state.scopes.lowestOf(record.scope)) state.records.setKept(record, keep)
  else {
    if (record.outcome === OUTCOME.queued) removeWaiter(state, record.ref)
    state.records.drop(record)
  }
  return ok(LEASE_OPS.keepRecord.reply, { matched: true })
}
