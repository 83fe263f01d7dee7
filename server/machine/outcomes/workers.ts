/**
 * The one record that the workers of a partition group share. A failure counts as a repeat only if its worker joined after
 * the previous one, so a lost machine or a rollout that kills every worker counts once.
 */
import { groupNameOf } from '@leasehold/protocol'
import type { Lease } from '../leases/lease.js'
import type { State } from '../state.js'
import type { Failure, OutcomeRecord } from './record.js'

/** In TTLs: how long a crash delays new workers, and by how much. */
const CRASH_TTLS = { remembered: 10, firstDelay: 2, delayMax: 8 }

/** Call when a grant of a lease with slots expires. */
export function noteCrash(state: State, lease: Lease, error: string): void {
  const record = state.outcomes.get(lease.name, 0)
  if (record?.kind !== 'workers') return
  const { nowMs } = state.time
  const { ttlMs, token } = lease
  state.outcomes.update(record, () => {
    if (nowMs >= record.backoffEndMs) record.joinDelayMs = CRASH_TTLS.firstDelay * ttlMs
    else if (token > record.token) record.joinDelayMs = Math.min(2 * record.joinDelayMs, CRASH_TTLS.delayMax * ttlMs)
    record.backoffEndMs = nowMs + CRASH_TTLS.remembered * ttlMs
    fail(state, record, lease, { failures: 1, error, message: null })
  })
}

/** Whether every partition of the group keeps failing, so that a new worker has nobody to disturb. Only for reads. */
export function isNobodyWorking({ outcomes }: State, workers: OutcomeRecord): boolean {
  const partitions = outcomes.of(groupNameOf(workers.name)).filter(({ kind }) => kind === 'partition')
  return (
    partitions.length > 0 &&
    partitions.every(({ failures, lastFailure }) => failures > 1 && lastFailure!.error !== 'expired')
  )
}

type Failed = Pick<Failure, 'error' | 'message'> & { readonly failures: number }

/** Call for the report of a grant that has no record of its own. A worker sends one when its failures make it leave. */
export function noteWorkerFailure(state: State, name: string, token: number, failed: Failed): void {
  const record = state.outcomes.get(name, 0)
  const lease = state.leases.byToken(token)
  if (record?.kind !== 'workers' || lease?.name !== name || failed.failures === 0) return
  const isRepeated = record.lastFailure?.token === token && failed.failures <= record.failures
  if (!isRepeated) state.outcomes.update(record, () => fail(state, record, lease, failed))
}

function fail(state: State, record: OutcomeRecord, { holder, token }: Lease, failed: Failed): void {
  const { wallMs } = state
  const { failures, error, message } = failed
  const isRecent = record.lastFailure !== null && wallMs - record.lastFailure.atMs < state.limits.failingMs
  record.failures = Math.max(failures, isRecent ? record.failures + Number(token > record.token) : 1)
  record.lastFailure = { error, message, holder, token, atMs: wallMs }
  record.token = state.meta.row.token
}
