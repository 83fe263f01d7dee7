/**
 * Keeps the events that members may drop during a run. If all of them lose their disks, only the newest events are
 * left in etcd, but the checkers need the whole history.
 */
import type { ChainedEvent } from '@leasehold/protocol'
import { ETCD_LIMITS } from '@leasehold/server/etcd'
import { fetchHistory } from './fetch-histories.js'
import type { ChaosMember } from './member.js'

/** Appends the events that follow `archive`, from the first member that still has them. */
export async function extendArchive(archive: ChainedEvent[], members: readonly ChaosMember[]): Promise<void> {
  const errors: string[] = []
  for (const { name, url } of members) {
    try {
      for (const event of await fetchHistory(url, archive.length)) archive.push(event)
      return
    } catch (error) {
      errors.push(`${name}: ${(error as Error).message}`)
    }
  }
  throw new Error(`no member returned the events after ${archive.length}: ${errors.join('; ')}`)
}

/**
 * Prepends the archived events that each member has dropped. Reports a member that has dropped more than the
 * `lostEvents` that went with all disks, or whose events differ from those that were archived earlier.
 */
export function completeHistories<Event extends Pick<ChainedEvent, 'seq' | 'hash'>>(
  archive: readonly Event[],
  held: ReadonlyMap<string, readonly Event[]>,
  lostEvents: number,
): { histories: Map<string, Event[]>; violations: string[] } {
  const histories = new Map<string, Event[]>()
  const violations: string[] = []
  for (const [member, events] of held) {
    const dropped = (events[0]?.seq ?? 1) - 1
    if (dropped > lostEvents) violations.push(`history: ${member} lacks events ${lostEvents + 1} to ${dropped}`)
    if (dropped > 0 && events.length < ETCD_LIMITS.snapshotEvents)
      violations.push(`history: ${member} has only the newest ${events.length} events`)
    const complete = [...archive.slice(0, dropped), ...events]
    const changed = archive.find(({ hash }, at) => complete[at]?.hash !== hash)
    if (changed !== undefined) violations.push(`history: ${member} has lost or changed event ${changed.seq}`)
    histories.set(member, complete)
  }
  return { histories, violations }
}
