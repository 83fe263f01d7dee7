/** Formats fractions as percentages, as "1 in N", and as bar charts. */
import { table } from './output.js'

const BAR = 40

export interface Bar {
  readonly workers: number
  readonly sample: number
  readonly formula: number | null
}

/** For example `12.3%`, or `1 in 3,921,225` below 0.1%. */
export function shareText(share: number): string {
  if (share === 0) return '0'
  if (share === 1) return '100%'
  // Never round up to 100%.
  if (share >= 0.001) return `${Math.min(99.9, 100 * share).toFixed(1)}%`
  return `1 in ${wholeText(Math.round(1 / share))}`
}

/** Adds thousands separators: `3,921,225`. */
export const wholeText = (value: number): string => String(value).replaceAll(/\B(?=(\d{3})+$)/g, ',')

/** Renders one row per worker count. Every nonzero fraction gets a visible bar. */
export function bars(rows: readonly Bar[], color: boolean): string {
  const known = rows.some(({ formula }) => formula !== null)
  const head = ['WORKERS', 'TENANTS', ...(known ? ['FORMULA'] : [])]
  const cells = rows.map(({ workers, sample, formula }) => [
    String(workers),
    shareText(sample),
    ...(known ? [shareText(formula ?? 0)] : []),
    '█'.repeat(Math.round(BAR * sample)) || (sample > 0 ? '▏' : ''),
  ])
  return table(head, cells, color)
}

const NAMED_MAX = 5
export const named = (ids: readonly string[]): string =>
  ids.length <= NAMED_MAX ? ids.join(' ') : `${ids.slice(0, NAMED_MAX).join(' ')} and ${ids.length - NAMED_MAX} more`
