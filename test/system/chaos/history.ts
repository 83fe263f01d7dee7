/**
 * The history that a chaos run's clients record, and its conversion to input for the linearizability checker. All
 * clients run in one process, so all times come from one clock.
 */
import { LIMITS } from '@leasehold/protocol'
import type { RecordedRead, RecordedRequest } from '../kill/history.js'
import { type HistoryOperation, writeLines } from '../linearizability/write-lines.js'

export interface ChaosRead extends RecordedRead {
  readonly holder: string | null
}

export interface ChaosHistory {
  readonly requests: readonly RecordedRequest[]
  readonly reads: readonly ChaosRead[]
}

/** A lease name's prefix selects its workload (workloads.ts) and the model that it is checked against. */
export const PREFIX = { lease: 'chaos/lease/', register: 'chaos/register/', contended: 'chaos/contended/' } as const
/** How long a contender waits for its lease. */
export const CONTENDER_WAIT_MS = 2_000
/** Longer than any run. */
export const REGISTER_TTL_MS = 3_600_000

/** Returns the JSON lines of the operations that belong to `model`. */
export function formatHistory(
  model: 'lease' | 'register',
  history: ChaosHistory,
  ttlMsOf: (request: RecordedRequest) => number,
): string {
  // Contended leases, with their waits and transfers, are also checked against the lease model.
  const prefixes = model === 'lease' ? [PREFIX.lease, PREFIX.contended] : [PREFIX.register]
  const belongsToModel = (name: string): boolean => prefixes.some((prefix) => name.startsWith(prefix))
  const operations: HistoryOperation[] = []
  for (const request of history.requests) {
    if (!belongsToModel(request.name)) continue
    operations.push(model === 'lease' ? leaseOperation(request, ttlMsOf(request)) : registerOperation(request))
  }
  for (const { name, token, others = [], holder, sentMs, answeredMs } of history.reads) {
    if (!belongsToModel(name)) continue
    const value = model === 'register' ? holder : token && [token, ...others]
    const f = model === 'lease' ? 'get' : 'read'
    operations.push({ f, key: name, input: null, calledMs: sentMs, end: { atMs: answeredMs, type: 'ok', value } })
  }
  return writeLines(operations)
}

const succeeded = (request: RecordedRequest, value: unknown): HistoryOperation['end'] =>
  request.answeredMs === null ? null : { atMs: request.answeredMs, type: 'ok', value }
/** The result of a request that was rejected for a reason other than the lease's state, and so had no effect. */
const failed = (request: RecordedRequest): HistoryOperation['end'] =>
  request.answeredMs === null ? null : { atMs: request.answeredMs, type: 'fail' }

function leaseOperation(request: RecordedRequest, ttlMs: number): HistoryOperation {
  const { op, name: key, token, slots = 1, firstSentMs: calledMs, outcome } = request
  const waits = key.startsWith(PREFIX.contended)
  const acquireInput = { ttlMs, slots, ...(waits ? { waitMs: CONTENDER_WAIT_MS, holder: request.holder } : {}) }
  const input = {
    acquire: acquireInput,
    renew: { token, ttlMs },
    release: { token },
    transfer: { token, to: request.to },
  }[op]
  const base = { f: op, key, input, calledMs }
  if (outcome === null) return { ...base, end: null }
  if (op === 'acquire') {
    if (outcome.kind === 'granted')
      return { ...base, end: succeeded(request, { token: outcome.token, slot: outcome.slot ?? 0 }) }
    if (outcome.kind === 'offered') {
      const claimWithinMs = Math.min(LIMITS.claimWithinMs, ttlMs)
      return { ...base, end: succeeded(request, { token: outcome.token, slot: outcome.slot ?? 0, claimWithinMs }) }
    }
    if (outcome.kind === 'rejected')
      return { ...base, end: outcome.code === 'LEASE_HELD' ? succeeded(request, null) : failed(request) }
    // The lease was granted and has since been lost, at an unknown time.
    return { ...base, end: null }
  }
  if (outcome.kind === 'rejected') return { ...base, end: failed(request) }
  return { ...base, end: succeeded(request, outcome.kind !== 'lost') }
}

/** Maps an acquire to a compare-and-swap from null to the holder, and a release to the reverse. */
function registerOperation(request: RecordedRequest): HistoryOperation {
  const { op, name: key, holder, firstSentMs: calledMs, outcome } = request
  const base = { f: 'cas', key, input: op === 'acquire' ? [null, holder] : [holder, null], calledMs }
  if (outcome === null) return { ...base, end: null }
  if (outcome.kind === 'granted' || outcome.kind === 'ended') return { ...base, end: succeeded(request, true) }
  if (outcome.kind === 'rejected')
    return { ...base, end: outcome.code === 'LEASE_HELD' ? succeeded(request, false) : failed(request) }
  return { ...base, end: op === 'acquire' ? null : succeeded(request, false) }
}
