/** What the applications of a run have done, for its summary. */
import { entriesOf, type Journal } from './journal.js'
import type { ProgressResult } from './progress-checker.js'

export interface ApplicationCounts extends Omit<ProgressResult, 'violations'> {
  /** By application, and then by job. */
  readonly done: Readonly<Record<string, Readonly<Record<string, number>>>>
}

export const NO_APPLICATION_COUNTS: ApplicationCounts = { done: {}, judged: 0, excused: 0 }

/** `progress` is null if it was not checked. */
export function countApplications(journals: readonly Journal[], progress: ProgressResult | null): ApplicationCounts {
  const done: Record<string, Record<string, number>> = {}
  for (const journal of journals) {
    const jobs = done[journal.application] ?? {}
    for (const { job } of entriesOf(journal, 'done')) jobs[job] = (jobs[job] ?? 0) + 1
    done[journal.application] = jobs
  }
  return { done, judged: progress?.judged ?? 0, excused: progress?.excused ?? 0 }
}

export function addApplicationCounts(a: ApplicationCounts, b: ApplicationCounts): ApplicationCounts {
  const done = { ...a.done }
  for (const [application, jobs] of Object.entries(b.done)) {
    const sums = { ...done[application] }
    for (const [job, count] of Object.entries(jobs)) sums[job] = (sums[job] ?? 0) + count
    done[application] = sums
  }
  return { done, judged: a.judged + b.judged, excused: a.excused + b.excused }
}

export function describeApplications({ done, judged, excused }: ApplicationCounts): string[] {
  const lines = Object.entries(done).map(([application, jobs]) => {
    const counts = Object.entries(jobs).map(([job, count]) => `${job} ${count}`)
    return `${application} did: ${counts.sort().join(', ')}`
  })
  return judged === 0 ? lines : [...lines, `progress: ${judged} grants judged, ${excused} failures excused by a fault`]
}
