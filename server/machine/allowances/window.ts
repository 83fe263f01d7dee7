/** The row of one calendar window of a quota. All keys whose windows have the same boundaries share it. */
import { type CalendarWindow, PERIODS } from '@leasehold/protocol'
import { nameBytes, ROW_BYTES } from '../heap-bytes.js'
import type { Row } from '../tables/dirty-rows.js'
import type { Codec } from '../tables/table.js'

export interface UsageWindow extends Row, CalendarWindow {
  /** Unique, and never reused. */
  readonly id: number
  readonly quota: string
  /** The date of the request that opened it, or 0 if that did not come from the clocks (see UsageItem.held). */
  readonly openedAtMs: number
  /** The cluster time of that request. */
  readonly openedMs: number
  /** The cluster time from which the window counts as gone, and the sweep removes its usage. */
  dropMs: number
  /** The last key that the sweep has passed. */
  sweptKey: string
  /** No take in it has an earlier date. 0 if it was opened before USAGE_RECORD_FORMAT, and so records no plans. */
  firstAtMs: number
  /** No take in it has a later date, among those since USAGE_RECORD_FORMAT. */
  lastAtMs: number
  /** The number of keys that have usage in it. Not stored. */
  keys: number
  /** Its index in the heap of all windows. Not stored. */
  position: number
}

export const windowCodec: Codec<UsageWindow> = {
  // Must sort before the table of usage, whose rows refer to these.
  name: 'calendar',
  keyOf: ({ id }) => String(id),
  bytesOf: ({ quota }) => ROW_BYTES.window + nameBytes(quota),
  encode: ({ quota, per, startMs, endMs, nextEndMs, openedAtMs, openedMs, dropMs, sweptKey, firstAtMs, lastAtMs }) => [
    ...[quota, PERIODS.indexOf(per), startMs, endMs, nextEndMs],
    ...[openedAtMs, openedMs, dropMs, sweptKey],
    ...(firstAtMs + lastAtMs > 0 ? [firstAtMs, lastAtMs] : []),
  ],
  decode: (key, fields) => {
    const [quota, per] = [fields.text(), PERIODS[fields.int()]]
    if (per === undefined) throw new Error(`stored row calendar/${key}: unknown period`)
    const bounds = { per, startMs: fields.int(), endMs: fields.int(), nextEndMs: fields.int() }
    const times = { openedAtMs: fields.int(), openedMs: fields.int(), dropMs: fields.int() }
    const window = newWindow(Number(key), quota, bounds, times)
    window.sweptKey = fields.text()
    if (fields.more) [window.firstAtMs, window.lastAtMs] = [fields.int(), fields.int()]
    return window
  },
}

export function newWindow(
  id: number,
  quota: string,
  bounds: CalendarWindow,
  times: Pick<UsageWindow, 'openedAtMs' | 'openedMs' | 'dropMs'>,
): UsageWindow {
  return {
    saved: 0,
    change: -1,
    id,
    quota,
    ...bounds,
    ...times,
    sweptKey: '',
    firstAtMs: 0,
    lastAtMs: 0,
    keys: 0,
    position: 0,
  }
}

export const recordsPlans = ({ firstAtMs }: UsageWindow): boolean => firstAtMs > 0

/**
 * The window that a key opens, given the calendar's and the end of the key's last one. They overlap only after a change
 * of the time zone or the anchor. The new one then starts when the last one ends. If that leaves less than half of it,
 * it lasts until the following boundary, so that a change cannot give a key a whole allowance for a few hours. A new
 * anchor is the exception, because the customer pays on that day.
 */
export function windowAfter(lastEndMs: number, calendar: CalendarWindow, isNewAnchor: boolean): CalendarWindow {
  const { per, startMs, endMs, nextEndMs } = calendar
  if (lastEndMs <= startMs) return calendar
  if (isNewAnchor || 2 * (endMs - lastEndMs) >= endMs - startMs) return { ...calendar, startMs: lastEndMs }
  return { per, startMs: lastEndMs, endMs: nextEndMs, nextEndMs: 2 * nextEndMs - endMs }
}
