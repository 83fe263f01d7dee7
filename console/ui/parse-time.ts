/** Reads a time that the user typed or pasted, in the chosen zone. The CLI accepts the same forms. */
import { parseEndTime as parseEndTimeIn, parseTime as parseTimeIn } from '@leasehold/protocol'
import { zoneOffsetMs } from './time-zone.js'

/** Returns Unix time in milliseconds, or null if the text is not a time. */
export const parseTime = (text: string, nowMs: number): number | null => parseTimeIn(text, nowMs, zoneOffsetMs)

/** Like `parseTime`, for the end of a range. A time of day that would end it before `startMs` means the next one. */
export const parseEndTime = (text: string, startMs: number, nowMs: number): number | null =>
  parseEndTimeIn(text, startMs, nowMs, zoneOffsetMs)
