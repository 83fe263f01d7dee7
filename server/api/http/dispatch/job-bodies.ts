/** The response bodies of jobs, leaders and partition groups. */
import type { FailureView, JobView, RunView } from '../../../replica/index.js'
import type { Body } from '../schemas/bodies.js'

const HOLDERS_MAX = 10

const isoOf = (unixMs: number): string => new Date(unixMs).toISOString()
const isoOrNull = (unixMs: number): string | null => (unixMs === 0 ? null : isoOf(unixMs))

function errorBody(failure: FailureView | null): Body<'Job'>['lastError'] {
  if (failure === null) return null
  const { error, message, holder, slot, atMs } = failure
  return { error, message, holder, slot, at: isoOf(atMs) }
}

export function jobSummaryBody(view: JobView): Body<'JobSummary'> {
  const { name, kind, status, failing, overdue, unowned, holders, slots } = view
  return {
    name,
    kind,
    status,
    failing,
    overdue,
    unowned,
    holders: holders.slice(0, HOLDERS_MAX),
    holderCount: holders.length,
    slotCount: view.slotCount,
    heldCount: view.heldCount,
    failingCount: slots.filter((slot) => slot.failing).length,
    hangingCalls: slots.reduce((sum, slot) => sum + slot.hangingCalls, 0),
    workersFailing: view.workersFailing,
    lastHolder: view.lastHolder,
    lastStart: isoOf(view.startedAtMs),
    lastSuccess: isoOrNull(view.succeededAtMs),
    failures: view.failures,
    lastError: errorBody(view.lastFailure),
    expectEveryMs: view.expectEveryMs || null,
    dueAt: isoOrNull(view.dueAtMs),
    window: view.window,
  }
}

function runBody({ token, holder, slot, startedAtMs, endedAtMs, attempt, result, error }: RunView) {
  const times = { start: isoOf(startedAtMs), end: isoOrNull(endedAtMs) }
  const durationMs = endedAtMs === 0 ? null : Math.max(0, endedAtMs - startedAtMs)
  return { token, holder, slot, ...times, durationMs, attempt: attempt || null, result, error }
}

export function jobBody(view: JobView, runs: readonly RunView[]): Body<'Job'> {
  const slots = view.slots.map(({ succeededAtMs, lastFailure, ...slot }) => ({
    ...slot,
    lastSuccess: isoOrNull(succeededAtMs),
    lastError: errorBody(lastFailure),
  }))
  return { ...jobSummaryBody(view), slots, runs: runs.map(runBody) }
}
