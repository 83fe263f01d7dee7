/**
 * Checks that no call fails, no working holder loses its lease, and no lease is left to expire, unless a fault explains
 * it. Only these do, and only if they overlap the call, or the last TTL of the lease:
 *
 * - An outage. It lasts from the first fault of the cluster until `RECONNECT_MS` after the last one has been undone and
 *   every member has accepted a write. At all other times the cluster is healthy, also while its members restart
 *   gracefully one at a time, a wall clock jumps, or handshakes are slow.
 * - A stall of that same process for more than a twentieth of the TTL, or its death. The process measures its stalls
 *   itself, so a lack of CPU counts like a blocking step.
 */
import { entriesOf, type Journal, type Span } from './journal.js'
import type { GrantEvent } from './safety-checker.js'
import { collectWork, describeWork } from './work.js'

/** The longest stall that must cost nothing, as a share of the TTL. */
export const HARMLESS_STALL_SHARE = 1 / 20
/** A measured stall also includes the interval of the heartbeat, and the rest of the event loop's iteration. */
export const STALL_ERROR_MS = 150
/** Longer than the clients' longest backoff. */
export const RECONNECT_MS = 2_500

export interface ProgressInput {
  readonly journals: readonly Journal[]
  /** The cluster's history, read after all applications have exited. */
  readonly events: readonly GrantEvent[]
  readonly outages: readonly Span[]
  readonly ttlMs: number
}

export interface ProgressResult {
  readonly violations: readonly string[]
  /** Grants that nothing would have excused the loss of. */
  readonly judged: number
  /** Failures that a fault explains. */
  readonly excused: number
}

const overlaps = (spans: readonly Span[], span: Span): boolean =>
  spans.some(({ fromMs, toMs }) => fromMs <= span.toMs && span.fromMs <= toMs)

const stallsOver = (journal: Journal, ms: number): Span[] =>
  entriesOf(journal, 'stall').filter(({ fromMs, toMs }) => toMs - fromMs > ms)

export function checkProgress({ journals, events, outages, ttlMs }: ProgressInput): ProgressResult {
  const givenUp = new Set(
    events.filter(({ type }) => type === 'released' || type === 'transferred').map(({ token }) => token),
  )
  const violations: string[] = []
  let [judged, excused] = [0, 0]
  for (const journal of journals) {
    const { application, killedMs } = journal
    const faults: Span[] = [
      ...outages,
      ...stallsOver(journal, HARMLESS_STALL_SHARE * ttlMs + STALL_ERROR_MS),
      ...(killedMs === null ? [] : [{ fromMs: killedMs, toMs: Number.POSITIVE_INFINITY }]),
    ]
    for (const failure of entriesOf(journal, 'failure')) {
      if (overlaps(faults, failure)) excused++
      else violations.push(`progress: at ${failure.toMs}, ${failure.job} of ${application} failed: ${failure.error}`)
    }
    const lastWorkByToken = new Map(collectWork([journal]).map((work) => [work.token, work]))
    for (const work of lastWorkByToken.values()) {
      // The release has until the lease expires.
      if (overlaps(faults, { fromMs: work.checkedMs - ttlMs, toMs: (work.endedMs ?? work.checkedMs) + ttlMs })) continue
      judged++
      if (!givenUp.has(work.token))
        violations.push(`progress: at ${work.checkedMs}, ${describeWork(work)} did not release it`)
    }
  }
  return { violations, judged, excused }
}
