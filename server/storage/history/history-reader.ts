/**
 * Reads pages of the history. Each page does bounded work, so it may be short or empty and still have a next page. A
 * query by name consults the index blocks and reads only matching segments. Corrupt events are never skipped: the read
 * fails with AUDIT_CORRUPT.
 */
import { auditSeq, type ChainedEvent, ProtocolError } from '@leasehold/protocol'
import type { Volume } from '../../ports/index.js'
import { CorruptionError, type RefusalCode, StorageError } from '../errors.js'
import type { EventPage, EventQuery } from '../store.js'
import type { AuditTail } from './history-tail.js'
import { blockAt, segmentAt, segmentsFrom } from './read-rows.js'
import { nameHash, type SegmentMention } from './segments.js'

/** Limits on the work for one page. */
const SEGMENTS_MAX = 128
const EVENTS_MAX = 16_384
const BLOCKS_MAX = 64
/** Segments read from the volume at a time. */
const CHUNK_ROWS = 4

/** A page being filled. */
class Page {
  readonly events: ChainedEvent[] = []
  readonly #matches: (event: ChainedEvent) => boolean
  readonly #limit: number
  /** The last sequence number that has been scanned. */
  covered: number
  #segmentsLeft = SEGMENTS_MAX
  #eventsLeft = EVENTS_MAX

  constructor(covered: number, limit: number, wanted: (event: ChainedEvent) => boolean) {
    this.covered = covered
    this.#limit = limit
    this.#matches = wanted
  }

  get full(): boolean {
    return this.events.length >= this.#limit || this.#segmentsLeft <= 0 || this.#eventsLeft <= 0
  }

  /** Scans events in order, skipping those already covered. */
  look(events: readonly ChainedEvent[]): void {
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

export class AuditReader {
  readonly #volume: Volume
  readonly #live: number
  readonly #audit: AuditTail

  constructor(volume: Volume, live: number, audit: AuditTail) {
    this.#volume = volume
    this.#live = live
    this.#audit = audit
  }

  /** Throws the ProtocolError AUDIT_CORRUPT if a row that the page needs is corrupt or missing. */
  async read(query: EventQuery): Promise<EventPage> {
    const { name, prefix } = query
    const wanted = (event: ChainedEvent): boolean =>
      (name === undefined || event.name === name) && (prefix === undefined || event.name.startsWith(prefix))
    const page = new Page(Math.max(query.after, this.#audit.first - 1), query.limit, wanted)
    const [durable, last, pending] = [this.#audit.durable, this.#audit.last, this.#audit.pending()]
    try {
      if (page.covered < durable) {
        if (name === undefined) await this.#readSpan(page, durable)
        else await this.#readByName(page, nameHash(name), durable)
      }
    } catch (error) {
      throw corrupt(error)
    }
    if (page.covered >= durable && !page.full) page.look(pending)
    return { events: page.events, next: page.covered < last ? auditSeq(page.covered) : null }
  }

  async #readByName(page: Page, hash: number, durable: number): Promise<void> {
    const { openFirst } = this.#audit
    const spans: { first: number; last: number; damaged: boolean }[] = this.#audit.blocks.filter(
      (block) => block.last > page.covered && block.first <= durable,
    )
    if (openFirst <= durable) spans.push({ first: openFirst, last: durable, damaged: false })
    for (const [at, span] of spans.entries()) {
      if (at >= BLOCKS_MAX || page.full) return
      const mentions = span.damaged ? null : await this.#summaries(span.first)
      if (mentions === null) await this.#readSpan(page, Math.min(span.last, durable))
      else await this.#readMatching(page, mentions, hash, durable)
    }
  }

  /** Returns a block's segment summaries, or null if the block is unreadable and its segments must be scanned. */
  async #summaries(first: number): Promise<readonly SegmentMention[] | null> {
    const known = this.#audit.inMemory(first)
    if (known !== null) return known
    try {
      return (await blockAt(this.#volume, this.#live, first)).segments
    } catch {
      return null
    }
  }

  async #readMatching(page: Page, mentions: readonly SegmentMention[], hash: number, durable: number): Promise<void> {
    for (const mention of mentions) {
      if (mention.last <= page.covered) continue
      if (page.full || mention.first > durable) return
      if (mention.names === null) {
        await this.#readSpan(page, Math.min(mention.last, durable))
      } else if (mention.names.includes(hash)) {
        const segment = await segmentAt(this.#volume, this.#live, mention.first)
        if (segment.head.last !== mention.last)
          throw new CorruptionError(`The history is damaged from event ${mention.first}.`)
        page.look(segment.events)
      } else {
        page.covered = mention.last
      }
    }
  }

  async #readSpan(page: Page, last: number): Promise<void> {
    if (page.covered >= last) return
    for await (const segment of segmentsFrom(this.#volume, this.#live, page.covered + 1, last, CHUNK_ROWS)) {
      page.look(segment.events)
      if (page.full) return
    }
  }
}

/** Maps corruption to AUDIT_CORRUPT and returns any other error unchanged. */
function corrupt(error: unknown): unknown {
  const damaged = error instanceof CorruptionError || (error instanceof StorageError && DAMAGES.has(error.code))
  return damaged ? new ProtocolError('AUDIT_CORRUPT', (error as Error).message) : error
}

const DAMAGES: ReadonlySet<RefusalCode> = new Set<RefusalCode>(['DAMAGED', 'MISSING_FILES'])
