/** Formats times in an IANA time zone. */

/** Whether this machine's time zone database has the zone. */
export function isKnownTimeZone(timeZone: string): boolean {
  try {
    new Intl.DateTimeFormat('en-US', { timeZone })
    return true
  } catch {
    return false
  }
}

/** Returns a function that converts an ISO 8601 time to the zone, such as `2026-12-01T00:00:00+01:00`. It caches its results. */
export function zonedTimeFormatter(timeZone: string): (time: string) => string {
  const format = new Intl.DateTimeFormat('en-US', { timeZone, timeZoneName: 'longOffset' })
  const cache = new Map<string, string>()
  const convert = (ms: number): string => {
    const [, sign = '+', hours = '00', minutes = '00'] = /GMT([+-])(\d\d):(\d\d)/.exec(format.format(ms)) ?? []
    const offsetMs = Number(`${sign}1`) * (Number(hours) * 60 + Number(minutes)) * 60_000
    return `${new Date(ms + offsetMs).toISOString().slice(0, 19)}${sign}${hours}:${minutes}`
  }
  return (time) => cache.get(time) ?? cache.set(time, convert(Date.parse(time))).get(time)!
}
