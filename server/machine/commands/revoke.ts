/** Handles Revoke, with which an operator ends a lease's current grant or offer. */
import { fencingToken, OP, type Reply, type Revoke } from '@leasehold/protocol'
import { digestOf } from '../idempotency/parameter-digest.js'
import { OUTCOME, type RequestRecord } from '../idempotency/record.js'
import { LEASE_STATE } from '../leases/lease.js'
import { endGrant, expireIfDue } from '../leases/succession.js'
import { rejected, revoked, staleReply } from '../replies.js'
import type { State } from '../state.js'
import { once } from './once.js'

export function revoke(state: State, command: Revoke): Reply {
  expireIfDue(state, command.name)
  return once(state, command, digestOf([OP.revoke, command.name]), replay, execute)
}

function execute(state: State, command: Revoke, record: RequestRecord | null): Reply {
  const { name, principal } = command
  const lease = state.leases.get(name)
  if (lease === undefined || lease.state === LEASE_STATE.delayed) {
    if (record !== null) state.records.settle(record, OUTCOME.notFound)
    return notFound(name)
  }
  const { token } = lease
  state.revoked.push({ principal: lease.principal, name, token: fencingToken(token), reason: 'revoked' })
  endGrant(state, lease, { type: 'revoked', reason: 'revoked', cause: 'revoke', principal })
  if (record !== null) state.records.settle(record, OUTCOME.revoked, token)
  return revoked(token, false)
}

function replay(_state: State, name: string, record: RequestRecord): Reply {
  if (record.outcome === OUTCOME.revoked) return revoked(record.ref, true)
  return record.outcome === OUTCOME.notFound ? notFound(name) : staleReply()
}

const notFound = (name: string) => rejected('LEASE_NOT_FOUND', `nobody holds ${name}`)
