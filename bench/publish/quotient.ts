/** Published ratios. Each is the quotient of the two figures printed beside it, in two significant digits. */
import { formatNumber, type Report } from '../report/report.js'
import { findingOf } from './results.js'

export interface Quotient {
  /** The formatted dividend and divisor. */
  readonly figures: readonly [string, string]
  /** Such as `2.2x (1.8 to 2.4)`. */
  readonly ratio: string
}

const twoDigits = (value: number): string =>
  value.toLocaleString('en-US', { minimumSignificantDigits: 2, maximumSignificantDigits: 2 })

/** Divides the figures as `formatNumber` rounds them. */
const printedQuotient = (dividend: number, divisor: number): number =>
  Number(dividend.toPrecision(3)) / Number(divisor.toPrecision(3))

/** The figures of the start with the median ratio, and the range over all starts. */
export function quotientOf(report: Report, scenario: string, dividend: string, divisor: string): Quotient {
  // JSON stores NaN as null.
  const valuesOf = (name: string): number[] => findingOf(report, scenario, name).values.map((one) => one ?? Number.NaN)
  const divisors = valuesOf(divisor)
  const starts = valuesOf(dividend)
    .map((a, i) => ({ a, b: divisors[i]!, ratio: printedQuotient(a, divisors[i]!) }))
    .toSorted((x, y) => x.ratio - y.ratio)
  const { a, b, ratio } = starts[Math.floor((starts.length - 1) / 2)]!
  const range = starts.length > 1 ? ` (${twoDigits(starts[0]!.ratio)} to ${twoDigits(starts.at(-1)!.ratio)})` : ''
  return {
    figures: [formatNumber(a), formatNumber(b)],
    ratio: starts.every((start) => Number.isFinite(start.ratio)) ? `${twoDigits(ratio)}x${range}` : 'not measured',
  }
}
