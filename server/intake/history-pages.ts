/**
 * Paged history reads, for sessions and HTTP. A cursor after which events are missing is an error, unless the reader
 * opts out.
 */
import {
  type ChainedEvent,
  decodeCursor,
  encodeCursor,
  type HistoryQuery,
  historySeq,
  isOfPool,
  LIMITS,
  ProtocolError,
  REVISION,
  revisionOfEvent,
} from '@leasehold/protocol'
import type { Replica } from '../replica/index.js'
import type { EventPage, EventQuery, SeqRange } from '../storage/index.js'
import type { AuthContext } from './auth-context.js'
import type { Intake } from './intake.js'

/**
 * Returns null if a watch or page can start at this cursor now. If the cursor is ahead of what this member has applied
 * (the reader got it from another member), returns a read barrier to wait for.
 * Throws ProtocolError INVALID_ARGUMENT or CURSOR_COMPACTED; rejects with NO_QUORUM.
 */
export function catchUpTo(replica: Replica, cursor: string | null): Promise<void> | null {
  if (cursor === null || decodeCursor(cursor, replica.status.clusterId) <= replica.history.last) return null
  return replica.readBarrier()
}

/** Which kinds of events a reader understands, besides those of leases and quotas. */
export interface EventSupport {
  readonly pools?: boolean
  readonly access?: boolean
  /** The revision of the reader's session. HTTP readers get every event. */
  readonly revision?: number
}

export const isSupported = (
  { pools, access = false, revision = REVISION }: EventSupport,
  event: ChainedEvent,
): boolean => (event.cause === 'access' ? access : (pools || !isOfPool(event)) && revisionOfEvent(event) <= revision)

export interface PageQuery extends HistoryQuery, EventSupport {
  /** Inclusive start, by the leaders' wall clocks. */
  readonly sinceMs?: number | undefined
  /** Exclusive end, by the leaders' wall clocks. */
  readonly untilMs?: number | undefined
  /** If true, the page holds the events before the cursor. */
  readonly newestFirst?: boolean
  /** If true, paging continues across events that this member lacks. Otherwise it fails when it reaches them. */
  readonly skipGaps?: boolean
}

/** Number of events scanned for one filtered newest-first page. */
const BACKWARD_SCAN_EVENTS = 4_096

/**
 * Reads one page of history. `next` is the cursor of the following page; a short or even empty page may have one.
 * `head` is the cursor of the newest event before the read began: a reader that has reached the end polls from there.
 * Throws ProtocolError FORBIDDEN, INVALID_ARGUMENT, CURSOR_COMPACTED, AUDIT_CORRUPT, OVERLOADED or NO_QUORUM.
 */
export async function readHistoryPage(
  intake: Intake,
  auth: AuthContext,
  query: PageQuery,
): Promise<{ events: readonly ChainedEvent[]; next: string | null; head: string; gaps: readonly SeqRange[] }> {
  const { replica } = intake
  const { clusterId } = replica.status
  if (query.name === null) auth.authorizeAny(['history:read'], query.prefix ?? '')
  else auth.authorize('history:read', query.name)
  await catchUpTo(replica, query.cursor)
  const { first, last, gaps } = replica.history
  const cursorSeq = query.cursor === null ? null : decodeCursor(query.cursor, clusterId)
  if (cursorSeq !== null && cursorSeq + 1 < first) {
    const fate = gapAt(replica, cursorSeq + 1) === undefined ? 'were trimmed' : 'are missing on this member'
    throw new ProtocolError('CURSOR_COMPACTED', `cursor: events after it ${fate}; start over without a cursor`)
  }
  if (cursorSeq !== null && cursorSeq > last)
    throw new ProtocolError('CURSOR_COMPACTED', 'cursor: it is ahead of this cluster; start over without a cursor')
  if (intake.historyReads >= intake.limits.historyReadsMax)
    throw new ProtocolError('OVERLOADED', 'too many pages of history are being read; nothing was executed')
  intake.historyReads++
  try {
    const page = query.newestFirst
      ? await readBackward(replica, query, cursorSeq)
      : await readForward(replica, query, cursorSeq)
    const events = page.events.filter((event) => auth.mayReadEvent(event))
    const next = page.next === null ? null : encodeCursor(clusterId, page.next)
    return { events, next, head: encodeCursor(clusterId, last), gaps }
  } finally {
    intake.historyReads--
  }
}

async function readForward(replica: Replica, query: PageQuery, cursorSeq: number | null): Promise<EventPage> {
  const end = await findEndSeq(replica, query)
  const after = cursorSeq ?? (await findFirstSeq(replica, query)) - 1
  if (after + 1 >= end) return { events: [], next: null }
  const gap = gapAt(replica, after + 1)
  if (gap !== undefined && query.skipGaps !== true) throw gapError(replica, gap, gap.last)
  const { events, next } = await replica.readEvents(eventQuery(query, gap?.last ?? after))
  return {
    events: events.filter((event) => event.seq < end && isSupported(query, event)),
    next: next !== null && next + 1 < end ? next : null,
  }
}

const gapAt = ({ history }: Replica, seq: number): SeqRange | undefined =>
  history.gaps.find(({ first, last }) => first <= seq && seq <= last)

function gapError({ status }: Replica, { first, last }: SeqRange, resumeSeq: number): ProtocolError {
  const cursor = encodeCursor(status.clusterId, historySeq(resumeSeq))
  return new ProtocolError(
    'AUDIT_CORRUPT',
    `events ${first} to ${last} are missing on this member; try another member, or skip them with the cursor ${cursor}`,
  )
}

/** The sequence number of the first event in the query's range. */
async function findFirstSeq(replica: Replica, { sinceMs }: PageQuery): Promise<number> {
  return sinceMs === undefined ? Math.max(1, replica.history.first) : findSeqAtTime(replica, sinceMs)
}

/** The sequence number just after the query's range. */
async function findEndSeq(replica: Replica, { untilMs }: PageQuery): Promise<number> {
  if (untilMs === undefined) return Number.POSITIVE_INFINITY
  const seq = await findSeqAtTime(replica, untilMs)
  // The times in a gap are unknown, so a range that may reach into it includes all of it.
  return (gapAt(replica, seq)?.last ?? seq - 1) + 1
}

/** The sequence number of the first event at or after `wallMs`, or of the next event to be written if there is none. */
async function findSeqAtTime(replica: Replica, wallMs: number): Promise<number> {
  // Binary search: time increases with the sequence number.
  let before = Math.max(1, replica.history.first) - 1
  let notBefore = replica.history.last + 1
  while (notBefore - before > 1) {
    const middle = Math.floor((before + notBefore) / 2)
    const { events } = await replica.readEvents({ after: historySeq(middle - 1), limit: 1, skipGaps: true })
    if (events[0] !== undefined && events[0].wallMs < wallMs) before = middle
    else notBefore = middle
  }
  return notBefore
}

/** Storage only reads forward, so this reads a whole span that ends before the cursor and reverses it. */
async function readBackward(replica: Replica, query: PageQuery, cursorSeq: number | null): Promise<EventPage> {
  const { limit } = query
  const first = await findFirstSeq(replica, query)
  const before = Math.min(cursorSeq ?? replica.history.last + 1, await findEndSeq(replica, query))
  const gap = before > first ? gapAt(replica, before - 1) : undefined
  if (gap !== undefined && query.skipGaps !== true) throw gapError(replica, gap, gap.first)
  const end = gap?.first ?? before
  const span = query.name === null && query.prefix === null ? limit : BACKWARD_SCAN_EVENTS
  const start = Math.max(first, end - span, (replica.history.gaps.findLast(({ last }) => last < end)?.last ?? 0) + 1)
  const events: ChainedEvent[] = []
  for (let after: number | null = start - 1; after !== null && after + 1 < end; ) {
    const page: EventPage = await replica.readEvents(eventQuery({ ...query, limit: LIMITS.pageMax }, after))
    events.push(...page.events.filter((event) => event.seq < end && isSupported(query, event)))
    after = page.next
  }
  const page = events.reverse().slice(0, limit)
  if (events.length > limit) return { events: page, next: page.at(-1)!.seq }
  return { events: page, next: start <= first ? null : historySeq(start) }
}

function eventQuery({ limit, name, prefix }: HistoryQuery, after: number): EventQuery {
  return { after: historySeq(after), limit, ...(name !== null && { name }), ...(prefix !== null && { prefix }) }
}
