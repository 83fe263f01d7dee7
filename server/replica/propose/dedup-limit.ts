/**
 * Helpers for the cluster-wide limit on idempotency records; the state machine only limits each principal. A member
 * enforces the limit on submission, against its applied state. So it is not part of the state machine, and commands
 * in flight can exceed it. A request that already has a record must never be rejected: its sender needs the outcome.
 */
import { type ClientCommand, type Command, OP } from '@leasehold/protocol'
import type { AppliedState } from '../state-machine.js'

export const DEDUP_LIMIT_REACHED =
  'the cluster has reached its limit on idempotency records; nothing was executed. A request with an Idempotency-Key ' +
  'keeps its record for 10 minutes: send Leasehold-Sequence instead, and reuse each client for many calls'

/** Whether the command would increase the number of idempotency records. */
export function addsDedupRecord(state: Pick<AppliedState, 'idempotencyState'>, command: ClientCommand): boolean {
  if (command.op === OP.cancelWait)
    return state.idempotencyState(command.principal, command.scope, command.key) !== 'request'
  if (!('request' in command) || command.request === null) return false
  const { scope, key, lowest } = command.request
  const known = state.idempotencyState(command.principal, scope, key)
  // If a session has received all earlier replies, this request frees their records.
  return known === 'session' ? key !== lowest : known === 'nothing'
}

/** Whether the command repeats a request that has a record. */
export function hasDedupRecord(state: Pick<AppliedState, 'idempotencyState'>, command: Command): boolean {
  if (!('request' in command) || command.request === null) return false
  return state.idempotencyState(command.principal, command.request.scope, command.request.key) === 'request'
}
