/**
 * Loads the latest events of one lease, and keeps them current with one cheap request per poll.
 *
 * Invariant: `events` has no gaps. It holds every event of the lease from its first element up to the cursor.
 */

import { findHashProblem, isOfLease, LIMITS } from '@leasehold/protocol'
import type { Body } from '@leasehold/server/bodies'
import { chainHash, type ReadPage } from './chain.js'

export const EVENTS_MAX = 5_000
/** A first page with this many events is enough to start with. */
const EVENTS_ENOUGH = 200
/** Pages that one step may read. */
const PAGES_MAX = 8
const limit = LIMITS.pageMax

export interface Feed {
  /** Oldest first. */
  readonly events: readonly Body<'HistoryEvent'>[]
  /** The sequence numbers of received events that do not match their own hash. */
  readonly altered: readonly number[]
  /** The cursor before which events are not loaded. Null if the server retains none. */
  readonly older: string | null
  /** The cursor to poll from. */
  readonly newer: string | null
}

const cursorOf = (event: Body<'HistoryEvent'> | undefined): string | null => event?.cursor ?? null

/** Returns the feed brought up to date. If it is too far behind to catch up, it starts over from the newest events. */
export async function updateFeed(read: ReadPage, feed: Feed | undefined): Promise<Feed> {
  if (feed === undefined || feed.newer === null) return startFeed(read)
  try {
    return (await readForward(read, feed)) ?? (await startFeed(read))
  } catch (error) {
    if (isCompacted(error)) return startFeed(read)
    throw error
  }
}

/** Adds older events, up to `EVENTS_MAX` in all. */
export async function extendFeed(read: ReadPage, start: Feed): Promise<Feed> {
  let feed = start
  const wanted = Math.min(EVENTS_MAX, start.events.length + limit)
  try {
    for (let pages = 0; pages < PAGES_MAX && feed.older !== null && feed.events.length < wanted; pages++) {
      const page = await read({ order: 'newest', after: feed.older, limit })
      feed = merge({ ...feed, older: page.next }, page)
    }
    return feed
  } catch (error) {
    if (isCompacted(error)) return { ...feed, older: null }
    throw error
  }
}

const isCompacted = (error: unknown): boolean => (error as { code?: string }).code === 'CURSOR_COMPACTED'

/**
 * A newest-first page covers only the cluster's last few thousand events, which suits a busy lease. An oldest-first
 * page skips other names by an index, which suits a quiet lease in a long history.
 */
async function startFeed(read: ReadPage): Promise<Feed> {
  const empty: Feed = { events: [], altered: [], older: null, newer: null }
  const page = await read({ order: 'newest', limit })
  const feed = merge({ ...empty, older: page.next, newer: page.head ?? cursorOf(page.events[0]) }, page)
  if (page.next === null || feed.events.length >= EVENTS_ENOUGH) return feed
  return (await readForward(read, empty)) ?? extendFeed(read, feed)
}

/** Reads to the end of the history. Returns null if that takes too many pages. */
async function readForward(read: ReadPage, start: Feed): Promise<Feed | null> {
  let feed = start
  for (let pages = 0; pages < PAGES_MAX; pages++) {
    const page = await read({ after: feed.newer, limit })
    feed = merge({ ...feed, newer: page.next ?? page.head ?? cursorOf(page.events.at(-1)) ?? feed.newer }, page)
    if (page.next === null) return feed
  }
  return null
}

/** Hashes are checked before events are filtered, so that an altered `type` cannot hide an event. */
function merge(feed: Feed, page: Body<'Events'>): Feed {
  if (page.events.length === 0) return feed
  const failed = page.events.filter((event) => findHashProblem(event, chainHash) !== null).map(({ seq }) => seq)
  const bySeq = new Map([...feed.events, ...page.events.filter(isOfLease)].map((event) => [event.seq, event]))
  const events = [...bySeq.values()].sort((a, b) => a.seq - b.seq).slice(-EVENTS_MAX)
  const older = bySeq.size > EVENTS_MAX ? cursorOf(events[0]) : feed.older
  return { ...feed, events, older, altered: [...new Set([...feed.altered, ...failed])].slice(0, EVENTS_MAX) }
}
