/** Describes a history event in a few words, and names the section that shows its object. */
import { type EventCause, isOfLease } from '@leasehold/protocol'
import type { Body } from '@leasehold/server/bodies'

export interface Description {
  readonly label: string
  /** Null if the console has no page for the object. */
  readonly section: 'leases' | 'quotas' | 'pools' | null
  /** Whether it may interrupt someone's work. */
  readonly disruptive: boolean
}

const LEASE_TYPES = ['granted', 'offered', 'released', 'expired', 'revoked', 'transferred']
const DISRUPTIVE = [
  'expired',
  'revoked',
  'quotaPaused',
  'keyBlocked',
  'workerLost',
  'workerCordoned',
  'keyRevoked',
  'leaderElected',
  'memberRemoved',
]
const LABELS: Readonly<Record<string, string>> = { keyCreated: 'API key created', keyRevoked: 'API key revoked' }

/** Derives the label from the type, so that a newer member's types are readable too. */
export function describeEvent({ type }: { readonly type: string }): Description {
  const disruptive = DISRUPTIVE.includes(type)
  if (LEASE_TYPES.includes(type)) return { label: `Lease ${type}`, section: 'leases', disruptive }
  const words = type.replace(/[A-Z]/g, (capital) => ` ${capital.toLowerCase()}`)
  const label = LABELS[type] ?? words.charAt(0).toUpperCase() + words.slice(1)
  return { label, section: sectionOf(type), disruptive }
}

function sectionOf(type: string): Description['section'] {
  if (type.endsWith('Deleted')) return null
  if (/^(quota|keyBlocked|keyUnblocked)/.test(type)) return 'quotas'
  return /^(pool|worker|shard)/.test(type) ? 'pools' : null
}

const CAUSES: Partial<Record<EventCause, string>> = {
  acquire: 'Acquired without waiting',
  claim: 'Claimed its offer',
  release: 'By its holder',
  transfer: 'Transfer to a chosen waiter',
  revoke: 'By an operator',
  queue: 'Next in the queue',
  ttl: 'Not renewed in time',
  unclaimed: 'Offer not claimed in time',
  'gave-up': 'Request canceled',
}

/** Why a lease changed. */
export const describeCause = (cause: EventCause): string => CAUSES[cause] ?? cause

export type AnyEvent = Body<'HistoryEvent'> | Body<'ClusterEvent'>

/** What an event adds to its type and name: an untrusted name, with words before and after it. */
export function detailsOf(event: AnyEvent): readonly [before: string, subject: string, after: string] {
  if ('seq' in event)
    return ['', event.holder, isOfLease(event) ? `, token ${event.token}. ${describeCause(event.cause)}` : '']
  const { member, previousLeader, directoryId, term } = event
  if (directoryId !== null) return ['Data directory ', directoryId, '']
  if (previousLeader === null) return [`Term ${term}`, '', '']
  if (previousLeader === member) return [`Elected again in term ${term}`, '', '']
  return ['Replaces ', previousLeader, ` in term ${term}`]
}
