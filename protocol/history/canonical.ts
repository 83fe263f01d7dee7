/**
 * Encodings of history events and history cursors. The canonical encoding of this event version must never change,
 * because the hash chain in every data directory covers it:
 *
 *   [1, seq, type, name, holder, token, reason, cause, principal, wallMs, clusterMs, member, term, renewals, vacant]
 *
 * It is MessagePack with every number and header in its shortest form, so any language produces the same bytes.
 */
import { auditSeq, clusterMs, fencingToken, term, wallMs } from '../brands.js'
import { pack, packShared } from '../codec/pack.js'
import type { LossReason } from '../errors.js'
import { LIMITS } from '../limits.js'
import { ProtocolError } from '../protocol-error.js'
import { checkBoolean, checkCount, checkInteger, checkNatural, checkText } from '../validate/checks.js'
import { describe } from '../validate/text.js'
import type { AuditCause, AuditEvent, AuditType } from './events.js'

const EVENT_VERSION = 1
const EVENT_FIELDS = 15

// Record types, so that a word added to events.ts or errors.ts and not here does not compile.
const TYPES: Record<AuditType, true> = {
  granted: true,
  offered: true,
  released: true,
  expired: true,
  revoked: true,
  transferred: true,
  quotaSet: true,
  quotaDeleted: true,
  poolSet: true,
  poolDeleted: true,
  workerJoined: true,
  workerLost: true,
  workerLeft: true,
  workerForgotten: true,
  shardAssigned: true,
  shardFreed: true,
  keyCreated: true,
  keyRevoked: true,
  roleSet: true,
  roleDeleted: true,
}
const CAUSES: Record<AuditCause, true> = {
  acquire: true,
  claim: true,
  release: true,
  transfer: true,
  revoke: true,
  queue: true,
  ttl: true,
  unclaimed: true,
  'gave-up': true,
  quota: true,
  pool: true,
  access: true,
}
const REASONS: Record<LossReason, true> = {
  expired: true,
  released: true,
  revoked: true,
  transferred: true,
  superseded: true,
  deleted: true,
  unknown: true,
  suspended: true,
  unreachable: true,
}

/** The canonical fields of an event, which the hash chain covers. */
export function eventFields(event: AuditEvent): readonly unknown[] {
  return [
    EVENT_VERSION,
    event.seq,
    event.type,
    event.name,
    event.holder,
    event.token,
    event.reason,
    event.cause,
    event.principal,
    event.wallMs,
    event.clusterMs,
    event.member,
    event.term,
    event.renewals,
    event.vacant,
  ]
}

/** Decodes canonical fields. Throws ProtocolError if they are malformed or unknown to this version. */
export function eventFromFields(fields: readonly unknown[]): AuditEvent {
  checkCount(fields, EVENT_FIELDS, 'event')
  if (fields[0] !== EVENT_VERSION) {
    throw new ProtocolError('INVALID_ARGUMENT', `event version must be ${EVENT_VERSION}, not ${describe(fields[0])}`)
  }
  return {
    seq: auditSeq(checkNatural(fields[1], 'seq')),
    type: word(TYPES, fields[2], 'type'),
    name: checkText(fields[3], 'name'),
    holder: checkText(fields[4], 'holder'),
    token: fencingToken(checkNatural(fields[5], 'token')),
    reason: fields[6] === null ? null : word(REASONS, fields[6], 'reason'),
    cause: word(CAUSES, fields[7], 'cause'),
    principal: checkText(fields[8], 'principal'),
    wallMs: wallMs(checkInteger(fields[9], 'wallMs', Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER)),
    clusterMs: clusterMs(checkNatural(fields[10], 'clusterMs')),
    member: checkText(fields[11], 'member'),
    term: term(checkNatural(fields[12], 'term')),
    renewals: checkNatural(fields[13], 'renewals'),
    vacant: checkBoolean(fields[14], 'vacant'),
  }
}

/** The canonical encoding of an event, in a new buffer. */
export function eventBytes(event: AuditEvent): Uint8Array {
  return pack(eventFields(event))
}

/** Like eventBytes, but in the shared buffer: valid until anything else is encoded, so copy it immediately. */
export function sharedEventBytes(event: AuditEvent): Uint8Array {
  return packShared(eventFields(event))
}

function word<Word extends string>(words: Record<Word, true>, value: unknown, field: string): Word {
  if (typeof value === 'string' && Object.hasOwn(words, value)) return value as Word
  throw new ProtocolError('INVALID_ARGUMENT', `${field} must be a known value, not ${describe(value)}`)
}

/** A cursor has the form `clusterId.seq`. */
export function encodeCursor(clusterId: string, seq: number): string {
  return `${clusterId}.${seq}`
}

/**
 * Returns the cursor's sequence number. Throws ProtocolError: INVALID_ARGUMENT if the cursor is malformed, or
 * CURSOR_COMPACTED if it belongs to another cluster.
 */
export function decodeCursor(cursor: string, clusterId: string): number {
  // Split at the last dot, because a cluster ID may contain dots.
  const parts = /^([!-~]+)\.(0|[1-9]\d{0,15})$/.exec(cursor)
  const seq = Number(parts?.[2])
  if (parts === null || cursor.length > LIMITS.cursorBytesMax || !Number.isSafeInteger(seq)) {
    throw new ProtocolError('INVALID_ARGUMENT', `cursor must be a value returned by this API, not ${describe(cursor)}`)
  }
  if (parts[1] !== clusterId) throw new ProtocolError('CURSOR_COMPACTED', 'the cursor belongs to another cluster')
  return seq
}
