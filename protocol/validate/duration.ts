/** Parses durations such as `10s`. Uses decimal arithmetic, so that `1.1s` is 1100 ms and not 1101 ms. */
import { invalidValue } from '../protocol-error.js'

/**
 * A length of time: a number of milliseconds, or a string with the unit `ms`, `s`, `m` (minutes), `h` or `d`. It must
 * not be negative. Fractions of a millisecond are rounded up.
 *
 * @example
 * ```ts
 * const durations: Duration[] = [250, '250ms', '10s', '1.5m', '2h', '7d']
 * ```
 */
export type Duration = number | `${number}${'ms' | 's' | 'm' | 'h' | 'd'}`

const UNIT_MS = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 } as const
const DURATION = /^(\d{1,9})(?:\.(\d{1,6}))?(ms|s|m|h|d)$/

/** Converts a Duration to milliseconds, rounded up. Throws ProtocolError INVALID_ARGUMENT, naming `field`. */
export function durationMs(value: unknown, field: string): number {
  if (typeof value === 'number' && value >= 0 && !Object.is(value, -0)) {
    const wholeMs = Math.ceil(value)
    if (Number.isSafeInteger(wholeMs)) return wholeMs
  }
  const [, whole, fraction = '', unit] = (typeof value === 'string' && DURATION.exec(value)) || []
  if (whole !== undefined) {
    const unitMs = UNIT_MS[unit as keyof typeof UNIT_MS]
    const ms = Number(whole) * unitMs + Math.ceil((Number(fraction) * unitMs) / 10 ** fraction.length)
    if (Number.isSafeInteger(ms)) return ms
  }
  throw invalidValue(field, "milliseconds or a duration such as '250ms', '10s', '1.5m', '2h' or '7d'", value)
}
