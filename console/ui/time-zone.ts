/** The time zone in which the console shows and reads times: UTC or the browser's. */
import { timesShowing } from '@leasehold/protocol'

export type TimeZone = 'utc' | 'local'

let chosen: TimeZone = 'local'

export const getTimeZone = (): TimeZone => chosen

/** The shell renders every view again afterward, so only a cached or drawn time must depend on `getTimeZone()`. */
export function setTimeZone(zone: TimeZone): void {
  chosen = zone
}

/** How far the chosen zone is ahead of UTC at a time. */
export const zoneOffsetMs = (ms: number): number => (chosen === 'utc' ? 0 : new Date(ms).getTimezoneOffset() * -60_000)

/** A date whose UTC fields are what a clock in the chosen zone shows at a time. */
export const wallClock = (ms: number): Date => new Date(ms + zoneOffsetMs(ms))

/** The times at which the clock shows the same as at `ms`, in order. There are two when it is set back. */
export const sameClockTimes = (ms: number): number[] => timesShowing(ms + zoneOffsetMs(ms), zoneOffsetMs)

/** `UTC`, `UTC-8` or `UTC+5:30`. Unlike an abbreviation, an offset is unambiguous. */
export function zoneLabel(ms: number): string {
  const minutes = Math.round(zoneOffsetMs(ms) / 60_000)
  if (minutes === 0) return 'UTC'
  const [hours, rest] = [Math.floor(Math.abs(minutes) / 60), Math.abs(minutes) % 60]
  return `UTC${minutes < 0 ? '-' : '+'}${hours}${rest === 0 ? '' : `:${String(rest).padStart(2, '0')}`}`
}
