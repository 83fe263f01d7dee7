/** The cells that describe a holder, in the list and on the detail page. */
import { shownStateOf } from '@leasehold/protocol'
import type { Body } from '@leasehold/server/bodies'
import type { JSX } from 'preact'
import { formatDuration } from '../../ui/format.js'
import { Meter } from '../../ui/layout.js'
import { Badge } from '../../ui/notice.js'
import { useNow } from '../../ui/use-now.js'
import type { Span } from './spans.js'
import { timeLeftMs } from './time-left.js'

export type Lease = Body<'Lease'>
export type Holder = Lease['holders'][number]

/**
 * When the holder's current state began, or null if that is unknown. The history is exact and also dates a lock-delay,
 * but it may be trimmed, or hidden from the caller.
 */
export function startMsOf({ token, state, heldSince }: Holder, spans: readonly Span[]): number | null {
  const startMs = spans.findLast((span) => span.token === token)?.startMs
  return startMs ?? (heldSince === undefined || state === 'delayed' ? null : Date.parse(heldSince))
}

export function StateBadge({ state }: { state: Holder['state'] | 'kept' }): JSX.Element {
  if (state === 'kept') return <Badge>Kept</Badge>
  if (state === 'held') return <Badge tone="info">Held</Badge>
  return state === 'offered' ? <Badge>Offered</Badge> : <Badge tone="warn">Lock-delay</Badge>
}

/** Counts down from a reading taken at `readAt`. With `ofMs`, it also draws a meter. */
export function TimeLeft(props: { remainingMs: number; readAt: number; ofMs?: number | undefined }): JSX.Element {
  const leftMs = timeLeftMs(props.remainingMs, Math.max(0, useNow() - props.readAt))
  if (leftMs === null) return <span class="muted">unknown</span>
  const text = formatDuration(leftMs)
  return props.ofMs === undefined ? <span>{text}</span> : <Meter fraction={leftMs / props.ofMs}>{text}</Meter>
}

/** The TTL applies only to a grant, not to an offer or a lock-delay. */
export function HolderTimeLeft({ holder, readAt }: { holder: Holder; readAt: number }): JSX.Element {
  const ofMs = shownStateOf(holder) === 'held' ? holder.ttlMs : undefined
  return <TimeLeft remainingMs={holder.remainingMs} readAt={readAt} ofMs={ofMs} />
}
