/** Mutants of the state machine: mutual exclusion, fencing tokens and at-most-once execution. */
import type { Mutant } from './mutant.js'

export const machineMutants: readonly Mutant[] = [
  {
    name: 'machine: leases expire by cluster time instead of the watermark',
    claim: 'the first entry of a term holds the expiry watermark for a second',
    find: 'return endMs <= this.#meta.row.watermarkMs',
    replace: 'return endMs <= this.#meta.row.timeMs',
    tests: ['test/machine/time.test.ts'],
  },
  {
    name: 'machine: an expired lease that is not yet swept bypasses its queue',
    claim: 'no request jumps the queue of an expired lease',
    find: 'expire(state, lease)\nreturn state.leases.get(name)',
    replace: 'state.leases.remove(lease)\nreturn state.leases.get(name)',
    tests: ['test/machine/waiting.test.ts'],
  },
  {
    name: 'machine: a replay returns the original remaining time',
    claim: 'a retry gets the same grant, with the time that remains now',
    find: 'LEASE_STATE.held ? granted(lease, nowMs, true)',
    replace: 'LEASE_STATE.held ? granted(lease, lease.endMs - lease.ttlMs, true)',
    tests: ['test/machine/idempotency.test.ts'],
  },
  {
    name: 'machine: a late retry of an ended grant is granted again',
    claim: 'a retry of an ended grant fails and is never granted again',
    find: 'if (!isGrant(lease, record.ref)) return lost(',
    replace: 'if (lease === undefined) return null\nif (!isGrant(lease, record.ref)) return lost(',
    tests: ['test/machine/idempotency.test.ts'],
  },
  {
    name: 'machine: an offer leaves its waiter in the queue',
    claim: 'each waiter is settled once',
    find: 'state.waiters.remove(chosen)\nreturn chosen',
    replace: 'return chosen',
    tests: ['test/machine/property.long.ts'],
  },
  {
    name: 'machine: fencing tokens restart after a reload',
    claim: 'a reload preserves the state exactly',
    find: 'token: fields.int(),',
    inFileWith: 'class MetaTable',
    replace: 'token: Math.min(fields.int(), 1),',
    tests: ['test/machine/lease.test.ts'],
  },
  {
    name: 'machine: the lock delay counts from the sweep',
    claim: 'the lock delay counts from the expiry',
    find: 'return lease.endMs + lease.lockDelayMs',
    replace: 'return state.time.nowMs + lease.lockDelayMs',
    tests: ['test/machine/lease.test.ts'],
  },
  {
    name: 'machine: the age of a request is checked before its record',
    claim: 'a recorded request is replayed regardless of its age',
    find: 'if (record !== null) {',
    inFileWith: 'export function once',
    replace: 'if (record !== null && !isStale(state, scope, request)) {',
    tests: ['test/machine/idempotency.test.ts'],
  },
  {
    name: 'machine: the mark of a scope is dropped with its last record',
    claim: 'a mark is retained for the full period after it was last raised',
    find: 'this.#scopes.removeIfUnused(record.scope)',
    replace:
      'if (record.scope.records.current.size === 0 && record.scope.mark !== null) this.#scopes.sweepOne()\n' +
      'this.#scopes.removeIfUnused(record.scope)',
    tests: ['test/machine/idempotency.test.ts', 'test/machine/property.long.ts'],
  },
  {
    name: 'machine: a fencing token matches under any lease name',
    claim: 'a fencing token identifies a grant only under its own lease name',
    find: 'lease?.name === name && !state',
    replace: 'lease !== undefined && !state',
    tests: ['test/machine/lease.test.ts', 'test/machine/property.long.ts'],
  },
  {
    name: 'machine: a grant found by fencing token is not checked for expiry',
    claim: 'an expired grant cannot be renewed, even before it is swept',
    find: '&& !state.time.hasExpired(lease.endMs) ? lease',
    replace: '? lease',
    tests: ['test/machine/lease.test.ts', 'test/machine/property.long.ts', 'test/machine/waiting.test.ts'],
  },
  {
    name: 'machine: a renewal from before a revoke is applied on reload',
    claim: 'a stored renewal never restores the expiry time of an ended grant',
    find: 'if (lease?.state !== LEASE_STATE.held) continue',
    replace: 'if (lease === undefined || lease.state === LEASE_STATE.gone) continue',
    tests: ['test/machine/renewals.test.ts'],
  },
  {
    name: 'machine: a resent batch is executed again',
    claim: 'a batch is executed at most once',
    find: 'entry.batch <= member.batch) return false',
    replace: 'entry.batch < member.batch) return false',
    tests: ['test/machine/members.test.ts', 'test/machine/property.long.ts'],
  },
  {
    name: 'machine: a batch from another incarnation is executed',
    claim: 'only batches from the current incarnation of a member are executed',
    find: 'member === undefined || member.run !== entry.run ||',
    replace: 'member === undefined ||',
    tests: ['test/machine/members.test.ts', 'test/machine/property.long.ts'],
  },
  {
    name: 'machine: the last batch number is lost on reload',
    claim: 'the last batch number survives a reload, even if nothing else changed',
    find: 'member.batch = entry.batch\nthis.table.touch(member)',
    replace: 'member.batch = entry.batch',
    tests: ['test/machine/members.test.ts', 'test/machine/property.long.ts'],
  },
]
