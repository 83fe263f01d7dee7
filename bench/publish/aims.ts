/** The ratios that Leasehold aims for. Each divides two figures of one run, so that it carries over to other machines. */
import { PAIR } from '../libraries/names.js'
import { ratioName } from '../load/side-by-side.js'
import { median } from '../measure/latency.js'
import { formatRatio, type Report, table } from '../report/report.js'
import { findingOf, hasFigure } from './results.js'

/** Either of these measures every aim. */
const SCENARIOS = ['libraries', 'python']

const AIMS: readonly (readonly [name: string, figure: string, atLeast: number])[] = [
  ['takes, 1 thread, Python / redis-py', ratioName(PAIR.pythonTake, 'lone'), 0.9],
  ['takes, 8 threads, Python / redis-py', ratioName(PAIR.pythonTake, 'busy'), 1.5],
  ['takes, 64 tasks, Python / redis-py', ratioName(PAIR.asyncioTake, 'busy'), 1.3],
  ['cycles, 1 thread, Python / redis-py', ratioName(PAIR.pythonLock, 'lone'), 0.4],
  ['cycles, 8 threads, Python / redis-py', ratioName(PAIR.pythonLock, 'busy'), 0.7],
  ['cycles, 64 tasks, Python / redis-py', ratioName(PAIR.asyncioLock, 'busy'), 1],
]

function verdictOf(report: Report, figure: string, atLeast: number): string {
  const scenario = SCENARIOS.find((one) => hasFigure(report, one, figure))
  const values = scenario === undefined ? [] : findingOf(report, scenario, figure).values
  const ratio = median(values)
  if (!(ratio > 0 && Number.isFinite(ratio))) return 'not measured'
  return `${formatRatio({ value: ratio, values })} ${ratio >= atLeast ? 'pass' : 'FALLS SHORT'}`
}

/** A table of the aims, with one column for each report. */
export function aimsText(reports: readonly Report[]): string {
  const rows = AIMS.map(([name, figure, atLeast]) => [
    name,
    `at least ${atLeast}x`,
    ...reports.map((report) => verdictOf(report, figure, atLeast)),
  ])
  return `aims\n${table(rows)}\n`
}
