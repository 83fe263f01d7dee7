/** Renders the performance page's table of the `scale` scenario, which is published from a run of its own. */
import { memberFigure } from '../measure/scaling.js'
import { type Finding, formatNumber, markdownTable } from '../report/report.js'
import { CLUSTER_COUNTS, HTTP_LOADS, MEMBER_COUNTS, rowName, SESSION_LOADS } from '../scenarios/scale.js'
import { figureOf, type Results, scenarioOf } from './results.js'

interface Row {
  readonly name: string
  /** In all of its clusters. */
  readonly members: number
}

const ROWS: readonly Row[] = [
  ...SESSION_LOADS.flatMap((load) => CLUSTER_COUNTS.map((n) => ({ name: rowName(load, n, 'cluster'), members: n }))),
  ...HTTP_LOADS.flatMap((load) => MEMBER_COUNTS.map((n) => ({ name: rowName(load, n, 'member'), members: n }))),
]

const HEAD = ['Load', 'Per second', 'Ratio (range)', 'Members, % of limit', 'etcd, driver, % of a core', 'Failed']

function cellsOf(results: Results, { name, members }: Row): string[] {
  const value = (figure: string): number => figureOf(results, 'scale', `${name}: ${figure}`)
  const percents = (figures: readonly string[]): string => figures.map((one) => Math.round(value(one))).join(', ')
  const [ratio, lowest, highest] = ['ratio', 'lowest ratio', 'highest ratio'].map((one) => value(one).toFixed(2))
  return [
    formatNumber(value('throughput')),
    members === 1 ? '1x' : `**${ratio}x** (${lowest} to ${highest})`,
    percents(Array.from({ length: members }, (_, at) => memberFigure(at))),
    percents(['etcd, share of a core', 'driver, share of a core']),
    formatNumber(value('failed operations')),
  ]
}

function missText({ name, value, unit, target }: Finding): string {
  return `† ${name}: ${formatNumber(value ?? Number.NaN)}${unit}, but should be ${target!.sense} ${target!.times}${unit}`
}

/** A row that missed a target gets a dagger, and the reason follows the table. */
export function scalingTable(results: Results): string {
  const { findings } = scenarioOf(results, 'scale')
  const misses = findings.filter(({ target }) => target?.met === false)
  const rows = ROWS.map((row) => [
    misses.some(({ name }) => name.startsWith(`${row.name}: `)) ? `${row.name} †` : row.name,
    ...cellsOf(results, row),
  ])
  const cores = figureOf(results, 'scale', 'CPU limit of each member, in cores')
  const stallMs = Math.max(...ROWS.map(({ name }) => figureOf(results, 'scale', `${name}: longest stall`)))
  return [
    markdownTable(HEAD, rows),
    '',
    ...misses.map((miss) => `- ${missText(miss)}`),
    `- Limit: ${cores} cores for each member, whose event loop then stalled for up to ${formatNumber(stallMs)} ms`,
  ].join('\n')
}
