/** The row of a queued acquire. */

import type { Groups } from '@leasehold/protocol'
import type { Linked } from '../collections/fifo.js'
import type { Timer } from '../collections/timer-wheel.js'
import { nameBytes, ROW_BYTES, textBytes } from '../heap-bytes.js'
import type { RequestRecord } from '../idempotency/record.js'
import type { Row } from '../tables/dirty-rows.js'
import type { FieldReader } from '../tables/field-reader.js'
import type { Codec } from '../tables/table.js'

/** The deadline of a waiter that has no time limit. */
export const NO_DEADLINE = Number.MAX_SAFE_INTEGER

/** `endMs` is the deadline, or the end of the grace period if the waiter is disconnected and that is earlier. */
export interface Waiter extends Row, Timer, Linked<Waiter> {
  /** Increases in order of arrival. */
  readonly id: number
  readonly name: string
  readonly holder: string
  readonly principal: string
  readonly meta: string | null
  readonly ttlMs: number
  readonly lockDelayMs: number
  readonly priority: number
  /** The cluster time at which the wait times out, or NO_DEADLINE. Fixed by the first attempt. */
  readonly deadlineMs: number
  /** When the first attempt was queued (`State.startTimeS`), or 0 if that is unknown. */
  readonly sinceS: number
  /** The member that the client is connected to. */
  member: string
  /** When the connection was lost, or -1 while it is connected. */
  lostMs: number
  /** The idempotency record, or null without a request token. Not stored: it is restored from the record's `ref`. */
  record: RequestRecord | null
  /** Absent if it is 1. */
  slots?: number
  /** The groups of the caller's latest attempt, if any. They decide whether it loses access when a role changes. */
  groups?: Groups | undefined
}

/** The `slots` of an acquire or a waiter. */
export const slotsWanted = ({ slots = 1 }: { readonly slots?: number }): number => slots

export const waiterCodec: Codec<Waiter> = {
  name: 'waiters',
  keyOf: (waiter) => String(waiter.id),
  bytesOf: (w) =>
    ROW_BYTES.waiter +
    nameBytes(w.name) +
    nameBytes(w.holder) +
    nameBytes(w.principal) +
    textBytes(w.meta) +
    (w.groups === undefined ? 0 : ROW_BYTES.waiterGroups + 2 * textBytes(w.groups)),
  encode: (w) => [
    w.name,
    w.holder,
    w.principal,
    w.meta,
    w.ttlMs,
    w.lockDelayMs,
    w.priority,
    w.deadlineMs,
    w.member,
    w.lostMs,
    w.endMs,
    ...(w.slots === undefined ? [] : [w.slots]),
    ...(w.sinceS > 0 ? [w.groups ?? null, w.sinceS] : w.groups === undefined ? [] : [w.groups]),
  ],
  decode: (key, fields) => ({
    saved: 0,
    change: -1,
    position: 0,
    placedMs: 0,
    previous: null,
    next: null,
    record: null,
    id: Number(key),
    name: fields.text(),
    holder: fields.text(),
    principal: fields.text(),
    meta: fields.textOrNull(),
    ttlMs: fields.int(),
    lockDelayMs: fields.int(),
    priority: fields.int(),
    deadlineMs: fields.int(),
    member: fields.text(),
    lostMs: fields.int(),
    endMs: fields.int(),
    ...decodeOptional(fields),
  }),
}

/** Absent groups are stored as null if a field follows them. */
function decodeOptional(fields: FieldReader): Pick<Waiter, 'sinceS' | 'slots' | 'groups'> {
  const slots = fields.atNumber && { slots: fields.slots() }
  const groups = fields.left > 1 ? fields.textOrNull() : fields.more ? fields.text() : null
  return { sinceS: fields.more ? fields.int() : 0, ...slots, ...(groups !== null && { groups }) }
}
