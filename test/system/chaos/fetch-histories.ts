/** Fetches the event history from each member. */
import { setTimeout as sleep } from 'node:timers/promises'
import { type ChainedEvent, chainedFromFields, encodeCursor, OK, OP, OPERATIONS } from '@leasehold/protocol'
import { rawRead } from '../../support/raw-read.js'
import { RawSession } from '../../support/raw-session.js'
import { HANG_MS } from '../../support/until.js'
import type { ChaosMember } from './member.js'

const PAGE_SIZE = 1_000

/** The events that follow number `after`, or all that the member has if it is null. */
export async function fetchHistory(url: string, after: number | null = null): Promise<ChainedEvent[]> {
  const session = await RawSession.connect(url, 'reader', 'e'.repeat(32))
  try {
    const events: ChainedEvent[] = []
    let cursor = after === null ? null : encodeCursor(session.welcome.clusterId, after)
    do {
      const { code, fields } = await rawRead(session, OP.history, [null, null, cursor, PAGE_SIZE])
      if (code !== OK) throw new Error(`history: ${code} ${fields}`)
      const { events: page, next } = OPERATIONS.history.reply.decode(fields)
      for (const eventFields of page) events.push(chainedFromFields(eventFields))
      cursor = next
    } while (cursor !== null)
    return events
  } finally {
    session.terminate()
  }
}

/**
 * Reads on until all histories end with the same event: while leases still expire, the last events may differ. Later
 * rounds fetch only new events, so that they fit between two expiries however long the history is.
 */
export async function fetchHistories(
  members: readonly Pick<ChaosMember, 'name' | 'url'>[],
): Promise<Map<string, ChainedEvent[]>> {
  const histories = new Map<string, ChainedEvent[]>()
  for (const { name, url } of members) histories.set(name, await fetchHistory(url))
  const lastSeq = (name: string): number | null => histories.get(name)!.at(-1)?.seq ?? null
  const endMs = performance.now() + HANG_MS
  while (new Set(members.map(({ name }) => lastSeq(name))).size > 1 && performance.now() < endMs) {
    await sleep(250)
    for (const { name, url } of members)
      histories.set(name, histories.get(name)!.concat(await fetchHistory(url, lastSeq(name))))
  }
  return histories
}
