/**
 * Allotments: the tokens that one member incarnation has drawn from one quota. Tokens not reported as spent or returned
 * may still be spent until the allotment expires, and count as spent after that.
 */

import type { Due } from '../collections/timer-wheel.js'
import type { Row } from '../tables/dirty-rows.js'
import type { Codec } from '../tables/table.js'

export interface Tab extends Row, Due {
  readonly quota: string
  readonly member: string
  readonly run: number
  /** The allotment's id: the seq of the draw that opened it. */
  readonly tab: number
  /** Unique; breaks ties between equal expiry times. */
  readonly serial: number
  /** Cumulative tokens: spent + returned <= drawn. */
  drawn: number
  spent: number
  returned: number
}

/** Incarnation numbers are unique across members. */
export const tabKey = (run: number, quota: string): string => `${run}/${quota}`

export const outstandingOf = ({ drawn, spent, returned }: Tab): number => drawn - spent - returned

export const tabCodec: Codec<Tab> = {
  name: 'tabs',
  keyOf: (tab) => tabKey(tab.run, tab.quota),
  encode: (t) => [t.quota, t.member, t.run, t.tab, t.serial, t.drawn, t.spent, t.returned, t.endMs],
  decode: (_key, fields) => ({
    saved: 0,
    change: -1,
    placedMs: 0,
    slot: 0,
    quota: fields.text(),
    member: fields.text(),
    run: fields.int(),
    tab: fields.int(),
    serial: fields.int(),
    drawn: fields.int(),
    spent: fields.int(),
    returned: fields.int(),
    endMs: fields.int(),
  }),
}

/** A member's last executed draw, used to reject duplicates. */
export interface Drawer extends Row {
  readonly member: string
  run: number
  /** Never decreases within an incarnation. */
  seq: number
}

export const drawerCodec: Codec<Drawer> = {
  name: 'drawers',
  keyOf: (drawer) => drawer.member,
  encode: (drawer) => [drawer.run, drawer.seq],
  decode: (member, fields) => ({ saved: 0, change: -1, member, run: fields.int(), seq: fields.int() }),
}
