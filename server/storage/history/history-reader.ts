/**
 * Reads pages of the live history. Each page does bounded work, so it may be short or empty and still have a next page.
 * A query by name consults the index blocks and reads only matching segments. Corrupt events are never skipped: the
 * read fails with AUDIT_CORRUPT.
 */
import { type ChainedEvent, historySeq, ProtocolError } from '@leasehold/protocol'
import type { Volume } from '../../ports/index.js'
import { CorruptionError, StorageError, type StorageErrorCode } from '../errors.js'
import type { EventPage, EventQuery } from '../store.js'
import type { HistoryTail } from './history-tail.js'
import { readBlockAt, readSegmentAt, scanSegments } from './read-rows.js'
import { nameHash, type SegmentSummary } from './segments.js'

/** Limits on the work for one page. */
const SEGMENTS_MAX = 128
const EVENTS_MAX = 16_384
export const BLOCKS_MAX = 64
/** Segments read from the volume at a time. */
const CHUNK_ROWS = 4

/** A page being filled. */
export class PageBuilder {
  readonly events: ChainedEvent[] = []
  readonly #matches: (event: ChainedEvent) => boolean
  readonly #limit: number
  /** The last sequence number that has been scanned. */
  covered: number
  #segmentsLeft = SEGMENTS_MAX
  #eventsLeft = EVENTS_MAX

  constructor(covered: number, { limit, name, prefix }: EventQuery) {
    this.covered = covered
    this.#limit = limit
    this.#matches = (event) =>
      (name === undefined || event.name === name) && (prefix === undefined || event.name.startsWith(prefix))
  }

  get full(): boolean {
    return this.events.length >= this.#limit || this.#segmentsLeft <= 0 || this.#eventsLeft <= 0
  }

  /** Scans events in order, skipping those already covered. */
  scan(events: readonly ChainedEvent[]): void {
    this.#segmentsLeft -= 1
    this.#eventsLeft -= events.length
    for (const event of events) {
      if (event.seq <= this.covered) continue
      if (this.events.length >= this.#limit) return
      this.covered = event.seq
      if (this.#matches(event)) this.events.push(event)
    }
  }
}

export class HistoryReader {
  readonly #volume: Volume
  readonly #live: number
  readonly #history: HistoryTail

  constructor(volume: Volume, live: number, history: HistoryTail) {
    this.#volume = volume
    this.#live = live
    this.#history = history
  }

  /** Throws the ProtocolError AUDIT_CORRUPT if a row that the page needs is corrupt or missing. */
  async read(query: EventQuery): Promise<EventPage> {
    const { name } = query
    const page = new PageBuilder(Math.max(query.after, this.#history.first - 1), query)
    const [durable, last, pending] = [this.#history.durable, this.#history.last, this.#history.pending()]
    try {
      if (page.covered < durable) {
        if (name === undefined) await this.#readSpan(page, durable)
        else await this.#readByName(page, nameHash(name), durable)
      }
    } catch (error) {
      throw toAuditCorrupt(error)
    }
    if (page.covered >= durable && !page.full) page.scan(pending)
    return { events: page.events, next: page.covered < last ? historySeq(page.covered) : null }
  }

  async #readByName(page: PageBuilder, hash: number, durable: number): Promise<void> {
    const { openFirst } = this.#history
    const spans: { first: number; last: number; damaged: boolean }[] = this.#history.blocks.filter(
      (block) => block.last > page.covered && block.first <= durable,
    )
    if (openFirst <= durable) spans.push({ first: openFirst, last: durable, damaged: false })
    for (const [at, span] of spans.entries()) {
      if (at >= BLOCKS_MAX || page.full) return
      const summaries = span.damaged ? null : await this.#summaries(span.first)
      if (summaries === null) await this.#readSpan(page, Math.min(span.last, durable))
      else await this.#readMatching(page, summaries, hash, durable)
    }
  }

  /** Returns a block's segment summaries, or null if the block is unreadable and its segments must be scanned. */
  async #summaries(first: number): Promise<readonly SegmentSummary[] | null> {
    const known = this.#history.cachedSummaries(first)
    if (known !== null) return known
    try {
      return (await readBlockAt(this.#volume, this.#live, first)).segments
    } catch {
      return null
    }
  }

  async #readMatching(
    page: PageBuilder,
    summaries: readonly SegmentSummary[],
    hash: number,
    durable: number,
  ): Promise<void> {
    for (const summary of summaries) {
      if (summary.last <= page.covered) continue
      if (page.full || summary.first > durable) return
      if (summary.names === null) {
        await this.#readSpan(page, Math.min(summary.last, durable))
      } else if (summary.names.includes(hash)) {
        const segment = await readSegmentAt(this.#volume, this.#live, summary.first)
        if (segment.head.last !== summary.last)
          throw new CorruptionError(`The history is damaged from event ${summary.first}.`)
        page.scan(segment.events)
      } else {
        page.covered = summary.last
      }
    }
  }

  async #readSpan(page: PageBuilder, last: number): Promise<void> {
    if (page.covered >= last) return
    for await (const segment of scanSegments(this.#volume, this.#live, page.covered + 1, last, CHUNK_ROWS)) {
      page.scan(segment.events)
      if (page.full) return
    }
  }
}

/** Maps corruption to AUDIT_CORRUPT and returns any other error unchanged. */
export function toAuditCorrupt(error: unknown): unknown {
  const damaged =
    error instanceof CorruptionError || (error instanceof StorageError && CORRUPTION_CODES.has(error.code))
  return damaged ? new ProtocolError('AUDIT_CORRUPT', (error as Error).message) : error
}

const CORRUPTION_CODES: ReadonlySet<StorageErrorCode> = new Set<StorageErrorCode>(['DAMAGED', 'MISSING_FILES'])
