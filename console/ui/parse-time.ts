/** Reads a date and time that the user typed or pasted. */
import { MONTHS } from './format.js'
import { getTimeZone, sameClockTimes, wallClock } from './time-zone.js'

const DATE = String.raw`(?<year>\d{4})-(?<month>\d\d)-(?<day>\d\d)|(?<monthName>[a-z]{3}) (?<monthDay>\d\d?)`
const CLOCK = String.raw`(?<hour>\d\d?):(?<minute>[0-5]\d)(?::(?<second>[0-5]\d)(?:[.,](?<fraction>\d{1,9}))?)?`
const OFFSET = String.raw`(?<sign>[+-])(?<zoneHours>[01]?\d)(?::?(?<zoneMinutes>[0-5]\d))?`
const TIME = new RegExp(`^(?:(?:${DATE})(?:t|,? |$))?(?:${CLOCK} ?(?<zone>z|(?:utc|gmt)?(?:${OFFSET})?))?$`, 'i')
const DAY_MS = 86_400_000

/**
 * Returns Unix time in milliseconds, or null if the text is not a time or the clock skipped that time.
 *
 * It accepts `03:12`, `03:12:05.250`, `2026-12-28`, `2026-12-28 03:12`, `Dec 28, 03:12` and RFC 3339. The time is in
 * the chosen zone unless it ends with one. Without a date or year, it is the latest such time up to `nowMs`.
 */
export function parseTime(text: string, nowMs: number = Date.now()): number | null {
  const parts = TIME.exec(text.trim().replace(/\s+/g, ' '))?.groups
  if (parts === undefined || text.trim() === '') return null
  const number = (name: string): number => Number(parts[name] ?? 0)
  const zoneMs = (parts.sign === '-' ? -60_000 : 60_000) * (number('zoneHours') * 60 + number('zoneMinutes'))
  const isLocal = !parts.zone && getTimeZone() === 'local'
  const clockAt = (ms: number): Date => (isLocal ? wallClock(ms) : new Date(ms + zoneMs))
  const milliseconds = Number((parts.fraction ?? '').padEnd(3, '0').slice(0, 3))

  const on = (year: number, month: number, day: number): number | null => {
    const fields = [year, month, day, number('hour'), number('minute'), number('second'), milliseconds] as const
    const ms = isLocal ? new Date(...fields).getTime() : Date.UTC(...fields) - zoneMs
    // Date accepts February 30 and 25:00, and moves them to a time that exists.
    const clock = clockAt(ms)
    const shown = [clock.getUTCFullYear(), clock.getUTCMonth(), clock.getUTCDate(), clock.getUTCHours()]
    return shown.every((value, index) => value === fields[index]) ? ms : null
  }
  if (parts.year !== undefined) return on(number('year'), number('month') - 1, number('day'))

  const today = clockAt(nowMs)
  const candidates = [0, 1].map((back) => {
    if (parts.monthName !== undefined) {
      const month = MONTHS.findIndex((name) => name.toLowerCase() === parts.monthName!.toLowerCase())
      return on(today.getUTCFullYear() - back, month, number('monthDay'))
    }
    const day = new Date(today.getTime() - back * DAY_MS)
    return on(day.getUTCFullYear(), day.getUTCMonth(), day.getUTCDate())
  })
  const times = candidates.flatMap((ms) => (ms === null ? [] : isLocal ? sameClockTimes(ms).reverse() : ms))
  return times.find((ms) => ms <= nowMs) ?? null
}

/** Like `parseTime`, for the end of a range. A time of day that would end it before `startMs` means the next one. */
export function parseEndTime(text: string, startMs: number, nowMs: number): number | null {
  const ms = parseTime(text, nowMs)
  return ms !== null && ms < startMs ? parseTime(text, startMs + DAY_MS) : ms
}
