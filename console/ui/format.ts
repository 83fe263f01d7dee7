/** Formats numbers, durations, times and untrusted text for display. */

const UNITS: readonly (readonly [name: string, ms: number])[] = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['min', 60_000],
  ['s', 1_000],
]
/** Control characters, line separators and bidirectional overrides. They could hide or reorder text. */
const INVISIBLE = /[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu

const WHOLE = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 })
const SMALL = new Intl.NumberFormat('en-US', { maximumSignificantDigits: 2 })

/** `1,204`, `37`, `2.5` or `0.033`. */
export const formatNumber = (value: number): string => (Math.abs(value) < 10 ? SMALL : WHOLE).format(value)

/** `1 waiter` or `1,204 waiters`. */
export const formatCount = (count: number, noun: string): string =>
  `${formatNumber(count)} ${noun}${count === 1 ? '' : 's'}`

/** `850 ms`, `9.4 s`, `42 s`, `3 min 5 s` or `7 d`, rounded down. */
export function formatDuration(ms: number): string {
  if (ms < 1_000) return `${Math.max(0, Math.floor(ms))} ms`
  if (ms < 10_000) return `${Math.floor(ms / 100) / 10} s`
  const at = UNITS.findIndex(([, size]) => ms >= size)
  const [name, size] = UNITS[at]!
  const next = UNITS[at + 1]
  const rest = next === undefined ? 0 : Math.floor((ms % size) / next[1])
  return `${Math.floor(ms / size)} ${name}${rest === 0 ? '' : ` ${rest} ${next![0]}`}`
}

/** A time in the browser's time zone, with the date unless it is today. */
export function formatTime(time: string | number): string {
  const date = new Date(time)
  const clock = date.toLocaleTimeString('en-US', { hourCycle: 'h23' })
  if (date.toDateString() === new Date().toDateString()) return clock
  return `${date.toLocaleDateString('en-US', { month: 'short', day: 'numeric' })}, ${clock}`
}

/** A label on a time axis. It has seconds only if the ticks are less than a minute apart. */
export const formatTick = (time: number, stepMs: number): string =>
  new Date(time).toTimeString().slice(0, stepMs < 60_000 ? 'hh:mm:ss'.length : 'hh:mm'.length)

/** Replaces invisible characters with escapes such as `\u202e`. */
export const visible = (text: string): string =>
  text.replace(INVISIBLE, (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, '0')}`)
