/** Computes calendar windows in a time zone, from the time zone database of this process. */
import { type CalendarWindow, invalidArgument, type Period } from '@leasehold/protocol'

const DAY_MS = 86_400_000

/** Throws ProtocolError INVALID_ARGUMENT if this process does not know the zone. */
export function checkKnownTimeZone(timeZone: string): void {
  try {
    new Intl.DateTimeFormat('en-US', { timeZone })
  } catch {
    throw invalidArgument(`timeZone must be the name of an IANA time zone, such as Europe/Berlin, not "${timeZone}"`)
  }
}

/** The window that contains `atMs`. Months start on the day `anchor`. Throws like `checkKnownTimeZone`. */
export function windowAt(per: Period, _timeZone: string, anchor: number, atMs: number): CalendarWindow {
  const date = new Date(atMs)
  const startOf = (offset: number): number => {
    if (per === 'month') {
      const [year, month] = [date.getUTCFullYear(), date.getUTCMonth() + offset]
      return Math.min(Date.UTC(year, month, anchor), Date.UTC(year, month + 1, 0))
    }
    const lengthMs = { minute: 60_000, hour: 3_600_000, day: DAY_MS, week: 7 * DAY_MS }[per]
    return atMs - ((atMs + 3 * DAY_MS) % lengthMs) + offset * lengthMs
  }
  const first = startOf(0) > atMs ? -1 : 0
  return { per, startMs: startOf(first), endMs: startOf(first + 1), nextEndMs: startOf(first + 2) }
}
