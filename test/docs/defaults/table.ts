/** The table of docs/reference/defaults.md. */
import { durationMs } from '@leasehold/protocol'
import { type Regions, table } from '../markdown.js'
import type { Cell } from './cells.js'
import { defaultRows, type Row } from './rows.js'
import type { Value } from './sources.js'

const COLUMNS = { node: 'Node.js', python: 'Python', go: 'Go', http: 'HTTP', cli: 'CLI' } as const
const UNITS = { d: 86_400_000, h: 3_600_000, min: 60_000, s: 1_000, ms: 1 }

/** A duration becomes a number of milliseconds. */
export function normalizedValue({ value, inSeconds }: Cell, { isDuration }: Row): Value {
  if (!isDuration) return value
  return typeof value === 'number' ? value * (inSeconds ? 1_000 : 1) : durationMs(value, 'a default')
}

function durationText(ms: number): string {
  if (ms === 0) return '0'
  if (ms === Number.POSITIVE_INFINITY) return 'no limit'
  const [unit, size] = Object.entries(UNITS).find(([, size]) => ms % size === 0)!
  return `${ms / size} ${unit}`
}

function valueText(cell: Cell, row: Row): string {
  if (cell.isProse) return String(cell.value)
  const value = normalizedValue(cell, row)
  if (typeof value === 'boolean') return value ? 'yes' : 'no'
  if (row.isDuration) return durationText(Number(value))
  // Without a code span, Markdown would turn a URL into a link.
  return String(value).includes('://') ? `\`${value}\`` : String(value)
}

export function defaultRegions(): Regions {
  const columns = Object.keys(COLUMNS) as (keyof typeof COLUMNS)[]
  const cellText = (row: Row, cell: Cell | undefined) =>
    cell === undefined ? '-' : `\`${cell.option.split('.').at(-1)}\`: ${valueText(cell, row)}`
  const rows = Object.entries(defaultRows()).flatMap(([feature, rows]) => [
    [`**${feature}**`, ...columns.map(() => '')],
    ...rows.map((row) => [row.label, ...columns.map((column) => cellText(row, row[column]))]),
  ])
  return { defaults: table(['default', ...Object.values(COLUMNS)], rows) }
}
