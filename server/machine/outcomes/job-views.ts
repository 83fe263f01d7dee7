/** Read-only views of jobs, leaders and partition groups: the records of one name, and what follows from them. */
import { workersNameOf } from '@leasehold/protocol'
import { isKept, LEASE_STATE, type Lease, slotOf } from '../leases/lease.js'
import { isOver } from '../leases/succession.js'
import type { State } from '../state.js'
import type { Failure, OutcomeRecord, Window } from './record.js'
import { backoffMsOf, hangsOf } from './runs.js'

/** The most urgent first. */
export const JOB_STATUSES = ['failing', 'overdue', 'unowned', 'ok'] as const
export type JobStatus = (typeof JOB_STATUSES)[number]

export interface FailureView extends Failure {
  /** Null for the failure of a group's worker. */
  readonly slot: number | null
}

/** Times that end in `AtMs` are Unix time, or 0 for never. */
export interface SlotView {
  readonly slot: number
  /** Who runs it now. */
  readonly holder: string | null
  readonly failing: boolean
  readonly failures: number
  readonly succeededAtMs: number
  readonly lastFailure: FailureView | null
  readonly backoffMs: number
  readonly hangingCalls: number
}

export interface JobView {
  readonly name: string
  readonly kind: 'job' | 'leader' | 'group'
  /** The most urgent of the three conditions below. */
  readonly status: JobStatus
  readonly failing: boolean
  readonly overdue: boolean
  /** A leader that nobody holds, or a group with a partition that nobody holds. */
  readonly unowned: boolean
  /** Who runs it now, without repeats. */
  readonly holders: readonly string[]
  readonly slotCount: number
  readonly heldCount: number
  readonly lastHolder: string
  readonly startedAtMs: number
  readonly succeededAtMs: number
  /** The most consecutive failures of any slot, or of a group's workers while they are failing. */
  readonly failures: number
  /** The latest failure that makes it `failing`, or else the latest of all. */
  readonly lastFailure: FailureView | null
  /** Whether workers of the group keep crashing, or keep leaving it because nothing succeeds on them. */
  readonly workersFailing: boolean
  /** 0 unless the job is expected. */
  readonly expectEveryMs: number
  readonly dueAtMs: number
  readonly window: Pick<Window, 'state' | 'attempts' | 'attemptsMax'> | null
  /** The slots that have a record. */
  readonly slots: readonly SlotView[]
}

const latest = <T>(items: readonly T[], order: (item: T) => number): T | undefined =>
  items.reduce<T | undefined>((a, b) => (a === undefined || order(b) > order(a) ? b : a), undefined)

const maxOf = <T>(items: readonly T[], value: (item: T) => number): number =>
  items.reduce((max, item) => Math.max(max, value(item)), 0)

/** Returns null if the name has no record. `wallMs` is the reader's clock, so that downtime counts. */
export function jobView(state: State, name: string, wallMs: number): JobView | null {
  const all = state.outcomes.of(name).filter(({ kind }) => kind !== 'workers')
  const last = latest(all, ({ token }) => token)
  if (last === undefined) return null
  // The others remain from an earlier count, or from another use of the name.
  const records = all.filter(({ kind, slot }) => kind === last.kind && slot < last.slots)
  const kind = last.kind === 'job' || last.kind === 'leader' ? last.kind : 'group'
  const grants = liveGrants(state, name, last.slots)
  const succeededAtMs = maxOf(records, (record) => record.succeededAtMs)
  const slots = records.map((record) => slotView(state, record, grants.get(record.slot), succeededAtMs, wallMs))
  const workers = kind === 'group' ? workersView(state, name, wallMs) : []
  const failing = [...slots, ...workers].filter((part) => part.failing)
  const failures = (failing.length > 0 ? failing : [...slots, ...workers]).flatMap((part) => part.lastFailure ?? [])
  const expected = records.filter((record) => record.expectEveryMs > 0)
  const expectEveryMs = latest(expected, ({ token }) => token)?.expectEveryMs ?? 0
  const dueAtMs = expectEveryMs === 0 ? 0 : (succeededAtMs || records[0]!.createdAtMs) + expectEveryMs
  const conditions = {
    failing: failing.length > 0,
    overdue: dueAtMs > 0 && wallMs > dueAtMs,
    unowned: kind !== 'job' && grants.size < (kind === 'group' ? last.slots : 1),
  }
  const { window } = last
  return {
    name,
    kind,
    status: JOB_STATUSES.find((status) => status === 'ok' || conditions[status])!,
    ...conditions,
    holders: [...new Set([...grants.values()].map(({ holder }) => holder))],
    slotCount: last.slots,
    heldCount: grants.size,
    lastHolder: last.holder,
    startedAtMs: last.startedAtMs,
    succeededAtMs,
    failures: maxOf([...slots, ...failing], (part) => part.failures),
    lastFailure: latest(failures, ({ atMs }) => atMs) ?? null,
    workersFailing: workers.some((part) => part.failing),
    expectEveryMs,
    dueAtMs,
    window: window && { state: window.state, attempts: window.attempts, attemptsMax: window.attemptsMax },
    slots,
  }
}

/** The views of the names that start with `prefix`, in order of name. */
export function jobViews(state: State, prefix: string, wallMs: number): JobView[] {
  const views: JobView[] = []
  for (const name of state.outcomes.from(prefix)) {
    if (!name.startsWith(prefix)) break
    const view = jobView(state, name, wallMs)
    if (view !== null) views.push(view)
  }
  return views
}

/** The grants under which work can run, by slot. Those of an earlier, higher count do not own any of `slotCount`. */
function liveGrants(state: State, name: string, slotCount: number): Map<number, Lease> {
  const grants = new Map<number, Lease>()
  for (const lease of state.leases.holders(name)) {
    const isLive = lease.state === LEASE_STATE.held && !isKept(lease) && !isOver(state, lease)
    if (isLive && slotOf(lease) < slotCount) grants.set(slotOf(lease), lease)
  }
  return grants
}

/**
 * Work that runs without end never reports a success. So while work runs, its failures count only if the latest is
 * recent. Leaders and partitions are retried by themselves, so one failure, such as a crash, does not count.
 */
function slotView(
  state: State,
  record: OutcomeRecord,
  grant: Lease | undefined,
  nameSucceededAtMs: number,
  wallMs: number,
): SlotView {
  const { slot, kind, succeededAtMs, lastFailure } = record
  const backoffMs = backoffMsOf(state, record)
  // The record says nothing about a holder that reports no outcomes. The slots of a job are interchangeable.
  const isOutdated =
    (grant !== undefined && grant.token !== record.token) ||
    (kind === 'job' && nameSucceededAtMs > (lastFailure?.atMs ?? 0))
  const failures = isOutdated ? 0 : record.failures
  const isWorking = grant !== undefined && !(kind === 'job' && record.runs > 0)
  const isCurrent = !isWorking || backoffMs > 0 || isRecent(state, record, wallMs)
  return {
    slot,
    holder: grant?.holder ?? null,
    failing: failures >= (kind === 'job' ? 1 : 2) && isCurrent,
    failures,
    succeededAtMs,
    lastFailure: lastFailure && { ...lastFailure, slot },
    backoffMs,
    hangingCalls: hangsOf(state, record).length,
  }
}

type Part = Pick<SlotView, 'failing' | 'failures' | 'lastFailure'>

function workersView(state: State, group: string, wallMs: number): Part[] {
  const record = state.outcomes.get(workersNameOf(group), 0)
  if (record?.kind !== 'workers' || record.lastFailure === null) return []
  const { failures, lastFailure } = record
  const failing = failures >= 2 && isRecent(state, record, wallMs)
  return [{ failing, failures, lastFailure: { ...lastFailure, slot: null } }]
}

const isRecent = (state: State, { lastFailure }: OutcomeRecord, wallMs: number): boolean =>
  lastFailure !== null && wallMs - lastFailure.atMs < state.limits.failingMs
