/**
 * What starts, reports and ends do to an outcome record.
 *
 * Invariants: a run or round is counted once, however often it is reported. Outside a window (windows.ts), the only
 * failures that the cluster infers are the expiry of a running grant, the revocation of a running job, and the cancellation
 * of a grant for which another caller was skipped. There, a record decides who holds a lease only for a delayed call
 * (delayed-calls.ts).
 */
import {
  type BackoffReply,
  DELAYED_CALL_FORMAT,
  type EventCause,
  errorBackoffMs,
  hangBackoffMs,
  LIMITS,
  type Recorded,
  type RecordStart,
  type Report,
  RUNS_FORMAT,
  type RunOutcome,
} from '@leasehold/protocol'
import { type KeptUntil, type Lease, slotOf, slotsOf } from '../leases/lease.js'
import type { State } from '../state.js'
import { addRun, dropRun, noteFreed } from './recent-runs.js'
import type { Hang, OutcomeRecord } from './record.js'
import { afterSuccess, type Schedule } from './schedule.js'
import { endAttempt, holdsLease, keptUntil, openSpanOf } from './windows.js'
import { isNobodyWorking, noteCrash, noteWorkerFailure } from './workers.js'

/** The errors that the cluster records by itself. */
export const CLUSTER_ERRORS = {
  canceled: 'canceled',
  expired: 'expired',
  hang: 'hang',
  revoked: 'revoked',
  unknown: 'failed',
} as const

/** What clients report for work that outlasted its lease or `renewFor`. */
const TIMEOUT = 'timeout'

/** More calls than this would not lengthen the backoff. */
const HANGS_MAX = 8
/**
 * If partitions 0 and 1 both have this many hanging calls, the cause is probably an outage whose calls will never return.
 * Partition 0 then probes: its backoff is shorter, and its success ends that of every partition.
 */
const PROBE_FROM_HANGS = 3
const PROBE_BACKOFF_MS = [30_000, 30_000, 60_000, 120_000, 300_000, 300_000]

type Backoff = Pick<BackoffReply, 'backoffMs' | 'backoffCause'>

const NO_BACKOFF: Backoff = { backoffMs: 0 }

/** What a record forgets when its name is used for another kind of work. */
const FORGOTTEN = {
  failures: 0,
  lastFailure: null,
  backoffEndMs: 0,
  expectEveryMs: 0,
  hangs: [],
  recentRuns: null,
} as const

/**
 * Starts the record of a grant, unless that has happened. Returns null if the table is full, if a worker's record
 * would replace that of another grant, or if the name has a schedule, as it may by the time that a waiter claims its offer.
 */
export function startRun(state: State, lease: Lease, start: RecordStart): OutcomeRecord | null {
  const { outcomes, wallMs } = state
  const kind = start.record!
  const started = outcomes.byToken(lease.token)
  if (started?.isDeleted)
    outcomes.update(started, () => {
      restore(started)
      declare(started, start)
    })
  if (started !== undefined) return started
  if (outcomes.get(lease.name, 0)?.schedule) return null
  const record = outcomes.open(lease.name, kind === 'workers' ? 0 : slotOf(lease), kind, wallMs)
  if (record === null) outcomes.noteForgotten(kind, wallMs)
  if (record === null || holdsLease(record)) return null
  beginRun(state, record, lease, start)
  return record
}

/** Makes the grant the record's latest. */
export function beginRun(state: State, record: OutcomeRecord, lease: Lease, start: RecordStart): void {
  const { outcomes, wallMs } = state
  const kind = start.record!
  outcomes.update(record, () => {
    if (record.kind !== kind) Object.assign(record, FORGOTTEN, { kind })
    if (record.isDeleted) restore(record)
    record.window = null
    record.running = kind !== 'workers'
    if (!record.running) return
    record.slots = slotsOf(lease)
    record.holder = lease.holder
    record.token = lease.token
    record.runs = 0
    record.hasSkippedCaller = false
    record.startedAtMs = wallMs
    declare(record, start)
    addRun(record, state.meta.row.format)
  })
}

/** Gives a record its schedule. It keeps the past of a job, and a window or a run that is still open. */
export function adoptForSchedule(state: State, record: OutcomeRecord, holder: string, schedule: Schedule): void {
  state.outcomes.update(record, () => {
    if (record.kind !== 'job') Object.assign(record, FORGOTTEN, { kind: 'job', succeededAtMs: 0 })
    if (record.isDeleted) restore(record)
    Object.assign(record, { schedule, holder: record.holder || holder, expectEveryMs: 0, isDaemon: false })
  })
}

/** Removes the record's schedule. A run may end, but is not repeated. */
export function removeSchedule({ outcomes }: State, record: OutcomeRecord): void {
  outcomes.update(record, () => {
    const { window } = record
    if (openSpanOf(record) !== null)
      record.window = { ...window!, attemptsMax: window!.attempts, state: record.running ? 'running' : 'failed' }
    record.schedule = null
  })
}

function declare(record: OutcomeRecord, { expectEveryMs, daemon }: RecordStart): void {
  record.expectEveryMs = expectEveryMs ?? record.expectEveryMs
  record.isDaemon = daemon === true
}

/** A deleted record reappears at the next start, which renewals repeat, or at its run's end. It had kept its last failure for waiting callers. */
function restore(record: OutcomeRecord): void {
  record.isDeleted = false
  if (record.failures === 0) record.lastFailure = null
}

/**
 * A record with a window or a running job forgets its past and is hidden, but stays. The window decides who may run, and the
 * run's outcome must not be lost.
 */
export function deleteRecord(state: State, record: OutcomeRecord): void {
  const { outcomes, wallMs } = state
  const isNeeded = record.window !== null || (record.kind === 'job' && record.running)
  const { format } = state.meta.row
  if (!isNeeded || format < RUNS_FORMAT) outcomes.remove(record)
  else
    outcomes.update(record, () => {
      const recentRuns = (record.recentRuns ?? []).filter(({ result }) => result === 'running')
      // A failure that the running job has already reported is its outcome, and not part of the past.
      const hasReported = record.running && record.runs > 0 && format >= DELAYED_CALL_FORMAT
      const failures = hasReported ? Math.min(record.failures, 1) : 0
      const forgotten = { failures, expectEveryMs: 0, succeededAtMs: 0, createdAtMs: wallMs, recentRuns }
      Object.assign(record, forgotten, { isDeleted: true })
    })
}

/** Applies a report. It may follow the grant's end, as when work releases its own lease, but not its expiry. */
export function applyReport(state: State, name: string, token: number, report: Report): void {
  const { runs = 0, failures = 0, error = CLUSTER_ERRORS.unknown, message = null } = report
  const record = state.outcomes.byToken(token)
  if (record === undefined) noteWorkerFailure(state, name, token, { failures, error, message })
  if (record?.name !== name || record.token !== token || runs <= record.runs) return
  if (failures < runs - record.runs && isProbing(state, record)) endHangBackoffs(state, name)
  state.outcomes.update(record, () => {
    const added = runs - record.runs
    // The report replaces the failure that its window counted for an end without one.
    if (record.runs === 0 && record.lastFailure?.token === token) record.failures = Math.max(0, record.failures - 1)
    if (startsNewCount(state, record, runs, failures, error)) record.failures = Math.max(0, failures - added)
    record.runs = runs
    if (failures < added) succeed(state, record)
    if (failures === 0) return
    fail(state, record, Math.min(failures, added), error, message)
    if (record.kind === 'partition') record.backoffEndMs = state.time.nowMs + errorBackoffMs(record.failures)
  })
}

/**
 * A partition's round that throws after running for long, such as a stream's, starts a new count of failures. A worker then
 * reports fewer failures than rounds. For the first rounds of a grant, only the time since its start shows that.
 */
function startsNewCount(state: State, record: OutcomeRecord, runs: number, failures: number, error: string): boolean {
  if (record.kind !== 'partition' || state.meta.row.format < RUNS_FORMAT) return false
  if (failures < runs) return true
  const ranMs = state.wallMs - record.startedAtMs - errorBackoffMs(record.failures)
  return record.runs === 0 && error !== TIMEOUT && ranMs >= state.limits.failingMs
}

function isProbing(state: State, record: OutcomeRecord): boolean {
  if (record.slot !== 0 || record.slots === 1 || hangsOf(state, record).length < PROBE_FROM_HANGS) return false
  const next = state.outcomes.get(record.name, 1)
  return next !== undefined && hangsOf(state, next).length >= PROBE_FROM_HANGS
}

function endHangBackoffs(state: State, name: string): void {
  for (const record of state.outcomes.of(name)) {
    if (record.hangs.length > 0)
      state.outcomes.update(record, () =>
        Object.assign(record, { hangs: [], succeededToken: Math.max(...record.hangs.map(({ token }) => token)) + 1 }),
      )
  }
}

function succeed(state: State, record: OutcomeRecord): void {
  record.succeededAtMs = state.wallMs
  record.succeededToken = record.token
  record.failures = 0
  record.backoffEndMs = 0
  // The partition works, so what still hangs is the fault of a worker or a connection.
  record.hangs = []
  if (record.window !== null) record.window.state = 'succeeded'
  record.schedule &&= afterSuccess(record.schedule)
}

function fail(state: State, record: OutcomeRecord, count: number, error: string, message: string | null): void {
  record.failures = Math.min(record.failures + count, Number.MAX_SAFE_INTEGER)
  record.lastFailure = { error, message, holder: record.holder, token: record.token, atMs: state.wallMs }
}

export interface RunEnd {
  /** For the history. Undefined if the grant has none. */
  readonly outcome: RunOutcome | undefined
  /** The lease must stay held until then, because a window is open. Otherwise null. */
  readonly keptUntil: KeptUntil | null
}

/** Call for every grant that ends. Returns null unless it was a recorded run. */
export function endRun(state: State, lease: Lease, cause: EventCause): RunEnd | null {
  const { token } = lease
  const record = state.outcomes.byToken(token)
  if (record === undefined) {
    if (cause === 'ttl' && lease.share !== undefined) noteCrash(state, lease, CLUSTER_ERRORS.expired)
    return null
  }
  const wasKept = token === record.keptToken
  const { format } = state.meta.row
  state.outcomes.update(record, () => {
    if (wasKept) record.keptToken = 0
    else {
      if (record.isDeleted) restore(record)
      record.running = false
      record.endedAtMs = state.wallMs
      if (cause === 'ttl') expireRun(state, record)
      if (cause === 'gave-up' && record.runs === 0) cancelRun(state, record)
      if (cause === 'revoke' && record.kind === 'job' && record.runs === 0 && format >= DELAYED_CALL_FORMAT)
        fail(state, record, 1, CLUSTER_ERRORS.revoked, null)
      if (cause === 'transfer' || (cause === 'release' && record.window === null)) noteFreed(record, format, 'holder')
    }
    if (cause === 'revoke') noteFreed(record, format, 'revoke')
    if (record.window !== null) endAttempt(state, record, cause)
  })
  if (wasKept) return null
  const isOpen = record.window !== null && cause !== 'revoke' && cause !== 'transfer'
  return { outcome: outcomeOf(record), keptUntil: isOpen ? keptUntil(state, record) : null }
}

/** Call when a job's caller is told that a run outside a window is running. If that run is in another slot, slot 0 may have no record. */
export function noteSkippedCaller({ outcomes, meta }: State, name: string): void {
  const record = outcomes.get(name, 0)
  if (record !== undefined && meta.row.format >= DELAYED_CALL_FORMAT && !record.isDaemon && !record.hasSkippedCaller)
    outcomes.update(record, () => (record.hasSkippedCaller = true))
}

/** The work never started. If another caller was skipped for it, the scheduled run may be lost, which must not look `ok`. */
function cancelRun(state: State, record: OutcomeRecord): void {
  dropRun(record)
  if (record.hasSkippedCaller) fail(state, record, 1, CLUSTER_ERRORS.canceled, null)
}

/** A job whose renewal has reported its outcome has not failed by expiring. */
function expireRun(state: State, record: OutcomeRecord): void {
  const hangs = record.hangs.some(({ token }) => token === record.token)
  if (record.kind !== 'job' || record.runs === 0)
    fail(state, record, 1, hangs ? CLUSTER_ERRORS.hang : CLUSTER_ERRORS.expired, null)
  ignoreLaterReports(record)
}

function ignoreLaterReports(record: OutcomeRecord): void {
  record.runs = Number.MAX_SAFE_INTEGER
}

function outcomeOf({ runs, failures, lastFailure }: OutcomeRecord): RunOutcome | undefined {
  if (runs === 0) return undefined
  return failures === 0 ? { result: 'succeeded' } : { result: 'failed', error: lastFailure!.error }
}

/** Links the grant that keeps a lease held to the record of the run that it follows. */
export function noteKept(state: State, runToken: number, keptToken: number): void {
  const record = state.outcomes.byToken(runToken)
  if (record?.token !== runToken) return
  state.outcomes.update(record, () => {
    record.keptToken = keptToken
    if (record.window === null) noteFreed(record, state.meta.row.format, 'none')
  })
}

/** Adds, extends or with a `ttlMs` of 0 removes a hanging call. One from before the partition's last success is ignored. */
export function reportHang(state: State, record: OutcomeRecord, token: number, ttlMs: number): void {
  if (token < record.succeededToken || token > record.token) return
  const { nowMs } = state.time
  const hangs = hangsOf(state, record)
  const sinceMs = hangs.find((hang) => hang.token === token)?.sinceMs ?? nowMs
  const others = hangs.filter((hang) => hang.token !== token)
  state.outcomes.update(record, () => {
    record.hangs = ttlMs === 0 ? others : [...others, { token, sinceMs, endMs: nowMs + ttlMs }].slice(-HANGS_MAX)
    const failure = record.lastFailure
    if (failure?.token === token && failure.error === CLUSTER_ERRORS.expired)
      record.lastFailure = { ...failure, error: CLUSTER_ERRORS.hang }
  })
}

/** The hanging calls whose workers still report them. */
export const hangsOf = (state: State, { hangs }: OutcomeRecord): Hang[] =>
  hangs.filter(({ endMs }) => !state.time.hasExpired(endMs))

/** How long a partition must not run, or a new worker must wait before it joins, and why. */
export function backoffOf(state: State, record: OutcomeRecord): Backoff {
  const { nowMs } = state.time
  if (record.kind === 'workers' && nowMs < record.backoffEndMs)
    return { backoffMs: record.joinDelayMs, backoffCause: 'crashes' }
  if (record.kind !== 'partition') return NO_BACKOFF
  const hangs = hangsOf(state, record)
  const forMs = isProbing(state, record)
    ? PROBE_BACKOFF_MS[hangs.length - PROBE_FROM_HANGS]!
    : hangBackoffMs(hangs.length)
  const hangEndMs = Math.max(0, ...hangs.map(({ sinceMs }) => sinceMs + forMs))
  const backoffMs = Math.min(LIMITS.ttlMsMax, Math.max(record.backoffEndMs, hangEndMs) - nowMs)
  return backoffMs > 0 ? { backoffMs, backoffCause: hangEndMs > record.backoffEndMs ? 'hangs' : 'errors' } : NO_BACKOFF
}

/** The reply to a Backoff query. */
export function backoffReplyOf(state: State, name: string, slot: number): BackoffReply {
  const record = state.outcomes.get(name, slot)
  if (record === undefined) return { ...NO_BACKOFF, failedToken: 0 }
  const backoff = backoffOf(state, record)
  const isWaived = backoff.backoffCause === 'crashes' && isNobodyWorking(state, record)
  return { ...(isWaived ? NO_BACKOFF : backoff), failedToken: record.failures > 0 ? record.lastFailure!.token : 0 }
}

/** The `recorded` field of a grant's reply. */
export function recordedOf(state: State, record: OutcomeRecord): Recorded {
  const { failures, window } = record
  return { failures, ...backoffOf(state, record), window: window?.id ?? 0, attempt: window?.attempts ?? 0 }
}
