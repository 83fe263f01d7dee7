/** Formats history events as text. */
import type { EventBody, EventType } from '@leasehold/protocol'
import type { Body } from '../api/bodies.js'
import { keyText, printable } from './output.js'

/** Event types whose `token` is a version, shown as `v3`. */
const VERSIONED: ReadonlySet<EventType> = new Set([
  ...(['quotaSet', 'quotaDeleted', 'poolSet', 'poolDeleted', 'shardAssigned', 'shardFreed'] as const),
  ...(['quotaPaused', 'quotaResumed', 'keyBlocked', 'keyUnblocked', 'shardSized'] as const),
  ...(['keyCreated', 'keyRevoked', 'roleSet', 'roleDeleted'] as const),
])

/**
 * The cells `at`, `type`, `name`, `holder`, `token` and `why`. For revocations and for changes to quotas, pools and
 * access, `why` is the principal.
 */
export function eventCells(event: EventBody): string[] {
  if (event.cause === 'quota' || event.cause === 'pool' || event.cause === 'access') {
    const token = `${VERSIONED.has(event.type) ? 'v' : ''}${event.token}`
    return [
      event.at,
      event.type,
      event.name,
      keyText(event.holder || '-'),
      token,
      event.reason ?? `by ${event.principal}`,
    ]
  }
  const why = event.type === 'revoked' ? `by ${event.principal}` : (event.reason ?? event.cause)
  return [event.at, event.type, event.name, event.holder, String(event.token), why]
}

/** Like `eventCells`, with the principal in its own cell, because holder names are not authenticated. */
export function cellsWithPrincipal(event: EventBody): string[] {
  return [...eventCells(event).slice(0, -1), event.reason ?? event.cause, event.principal]
}

/** The same cells for an election or a membership change. */
export function clusterEventCells({
  at,
  type,
  member,
  previousLeader,
  directoryId,
  term,
}: Body<'ClusterEvent'>): string[] {
  const why = [directoryId === null ? `term ${term}` : `directory ${directoryId}`]
  if (previousLeader !== null) why.push(previousLeader === member ? 'elected again' : `replaces ${previousLeader}`)
  return [at, type, member, '-', '-', why.join(', ')]
}

export function eventLine(event: EventBody): string {
  const [at = '', type = '', ...others] = eventCells(event)
  return `${at}  ${type.padEnd(11)}  ${printable(others.join('  '))}\n`
}
