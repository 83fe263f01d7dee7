/** Events of the audit as the HTTP interface shows them, back to what the hash chain covers, and on to a line for people. */
import {
  type AuditCause,
  type AuditType,
  auditSeq,
  type ChainedEvent,
  clusterMs,
  fencingToken,
  type LossReason,
  term,
  wallMs,
} from '@leasehold/protocol'
import { keyText, printable } from './output.js'

/** One element of `events` in a page of the history, and the data of one message of a watch. */
export interface EventBody {
  readonly seq: number
  readonly type: AuditType
  readonly name: string
  readonly holder: string
  readonly token: number
  readonly reason: LossReason | null
  readonly cause: AuditCause
  readonly principal: string
  readonly at: string
  readonly clusterMs: number
  readonly member: string
  readonly term: number
  readonly renewals: number
  readonly vacant: boolean
  readonly previousHash: string
  readonly hash: string
}

export interface HistoryBody {
  readonly events: readonly EventBody[]
  readonly next: string | null
}

export function chainedEvent(body: EventBody): ChainedEvent {
  return {
    seq: auditSeq(body.seq),
    type: body.type,
    name: body.name,
    holder: body.holder,
    token: fencingToken(body.token),
    reason: body.reason,
    cause: body.cause,
    principal: body.principal,
    wallMs: wallMs(Date.parse(body.at)),
    clusterMs: clusterMs(body.clusterMs),
    member: body.member,
    term: term(body.term),
    renewals: body.renewals,
    vacant: body.vacant,
    previousHash: body.previousHash,
    hash: body.hash,
  }
}

/** Their token is a version, `v3`. */
const VERSIONED: ReadonlySet<AuditType> = new Set([
  ...(['quotaSet', 'quotaDeleted', 'poolSet', 'poolDeleted', 'shardAssigned', 'shardFreed'] as const),
  ...(['keyCreated', 'keyRevoked', 'roleSet', 'roleDeleted'] as const),
])

/** `when  type  name  holder  token  why`. Quotas and pools have no holder; why they changed is who did it, as with what was revoked. */
export function eventCells(event: EventBody): string[] {
  if (event.cause === 'quota' || event.cause === 'pool' || event.cause === 'access') {
    const token = `${VERSIONED.has(event.type) ? 'v' : ''}${event.token}`
    return [event.at, event.type, event.name, keyText(event.holder || '-'), token, `by ${event.principal}`]
  }
  const why = event.type === 'revoked' ? `by ${event.principal}` : (event.reason ?? event.cause)
  return [event.at, event.type, event.name, event.holder, String(event.token), why]
}

/** The same and who did it, in a cell of its own: a holder calls itself what it likes. */
export function cellsWithPrincipal(event: EventBody): string[] {
  return [...eventCells(event).slice(0, -1), event.reason ?? event.cause, event.principal]
}

export function eventLine(event: EventBody): string {
  const [at = '', type = '', ...others] = eventCells(event)
  return `${at}  ${type.padEnd(11)}  ${printable(others.join('  '))}\n`
}
