/**
 * Allotments: the tokens that one member incarnation has drawn from one quota. Tokens not reported as spent or returned
 * may still be spent until the allotment expires, and count as spent after that.
 */

import type { Timer } from '../collections/timer-wheel.js'
import type { Row } from '../tables/dirty-rows.js'
import type { Codec } from '../tables/table.js'

export interface Allotment extends Row, Timer {
  readonly quota: string
  readonly member: string
  readonly incarnation: number
  /** The allotment's id: the seq of the draw that opened it. */
  readonly id: number
  /** Unique; breaks ties between equal expiry times. */
  readonly serial: number
  /** Cumulative tokens: spent + returned <= drawn. */
  drawn: number
  spent: number
  returned: number
  /**
   * Outstanding tokens that a new ancestor lacked when the quota moved under it. No ancestor gets a refund for them.
   */
  unpaid: number
}

/** Incarnation numbers are unique across members. */
export const allotmentKey = (incarnation: number, quota: string): string => `${incarnation}/${quota}`

export const outstandingOf = ({ drawn, spent, returned }: Allotment): number => drawn - spent - returned

export const allotmentCodec: Codec<Allotment> = {
  name: 'tabs',
  keyOf: (allotment) => allotmentKey(allotment.incarnation, allotment.quota),
  encode: (t) => [
    t.quota,
    t.member,
    t.incarnation,
    t.id,
    t.serial,
    t.drawn,
    t.spent,
    t.returned,
    t.endMs,
    ...(t.unpaid > 0 ? [t.unpaid] : []),
  ],
  decode: (_key, fields) => ({
    saved: 0,
    change: -1,
    placedMs: 0,
    position: 0,
    quota: fields.text(),
    member: fields.text(),
    incarnation: fields.int(),
    id: fields.int(),
    serial: fields.int(),
    drawn: fields.int(),
    spent: fields.int(),
    returned: fields.int(),
    endMs: fields.int(),
    unpaid: fields.more ? fields.int() : 0,
  }),
}

/** A member's last executed draw, used to reject duplicates. */
export interface LastDraw extends Row {
  readonly member: string
  incarnation: number
  /** Never decreases within an incarnation. */
  seq: number
}

export const lastDrawCodec: Codec<LastDraw> = {
  name: 'drawers',
  keyOf: (last) => last.member,
  encode: (last) => [last.incarnation, last.seq],
  decode: (member, fields) => ({ saved: 0, change: -1, member, incarnation: fields.int(), seq: fields.int() }),
}
