/** The ledger's own calendar of a time zone. It shares no code with the members' calendar. */

export const MINUTE_MS = 60_000
export const HOUR_MS = 60 * MINUTE_MS
export const DAY_MS = 24 * HOUR_MS
/** Every time zone's offset is a multiple of this. */
const OFFSET_STEP_MS = 15 * MINUTE_MS

/** A local date, as the number of days since 1970-01-01. */
export type Day = number

export const dayOfMonth = (day: Day): number => new Date(day * DAY_MS).getUTCDate()

/** An anchor that a month lacks means its last day. */
export const isAnchorDay = (day: Day, anchor: number): boolean =>
  dayOfMonth(day) === anchor || (dayOfMonth(day) < anchor && dayOfMonth(day + 1) === 1)

export class Calendar {
  readonly timeZone: string
  readonly #format: Intl.DateTimeFormat
  readonly #starts = new Map<Day, number>()

  constructor(timeZone: string) {
    this.timeZone = timeZone
    this.#format = new Intl.DateTimeFormat('en-US', { timeZone, day: 'numeric' })
  }

  /** The first instant of the day, which is not 00:00 if daylight saving time skips that. */
  startOf(day: Day): number {
    let atMs = this.#starts.get(day)
    if (atMs !== undefined) return atMs
    atMs = day * DAY_MS - 14 * HOUR_MS
    while (Number(this.#format.format(atMs)) !== dayOfMonth(day)) atMs += OFFSET_STEP_MS
    this.#starts.set(day, atMs)
    return atMs
  }

  dayAt(atMs: number): Day {
    let day = Math.floor(atMs / DAY_MS) + 1
    while (this.startOf(day) > atMs) day--
    return day
  }

  /** The start of the first anchor day after `atMs`. */
  nextRenewal(atMs: number, anchor: number): number {
    let day = this.dayAt(atMs) + 1
    while (!isAnchorDay(day, anchor)) day++
    return this.startOf(day)
  }
}
