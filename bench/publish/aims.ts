/** The ratios that Leasehold aims for. Each divides two figures of one run, so that it carries over to other machines. */
import { PAIR } from '../libraries/names.js'
import { ratioName } from '../load/side-by-side.js'
import { median } from '../measure/latency.js'
import { formatRatio, meets, type Report, type Target, table } from '../report/report.js'
import { ALLOWANCE_PAIRS, ALLOWANCE_TAKES } from '../scenarios/allowance.js'
import { ON_ETCD_PAIR, ON_RAFT_PAIR } from '../scenarios/peers.js'
import { QUOTA_PAIR } from '../scenarios/quota.js'
import { figureOf, findingOf, hasFigure } from './results.js'

interface Aim extends Omit<Target, 'of'> {
  readonly name: string
  /** The scenario that has the figures, or several that each have them. */
  readonly scenario: string | readonly string[]
  /** A figure that is a ratio, or two to divide. */
  readonly figures: string | readonly [dividend: string, divisor: string]
}

const PYTHON = ['libraries', 'python']
const LONE = 'cycles, 1 in flight, p50'
const SATURATED = 'cycles, 512 in flight'
const onRaft = (load: string): string => ratioName(ON_RAFT_PAIR, load)
const onEtcd = (load: string): string => ratioName(ON_ETCD_PAIR, load)
const atMost = (times: number, scenario: Aim['scenario'], name: string, figures: Aim['figures']): Aim => ({
  sense: 'at most',
  times,
  scenario,
  name,
  figures,
})
const atLeast: typeof atMost = (...aim) => ({ ...atMost(...aim), sense: 'at least' })

const AIMS: readonly Aim[] = [
  atMost(
    1.2,
    'libraries',
    'client CPU, withLease / acquire and release',
    ratioName(PAIR.acquire, 'busy, client CPU each'),
  ),
  atLeast(10, 'libraries', 'cycles, withLease on etcd / etcd3', ratioName(PAIR.onEtcd, 'busy')),
  atLeast(1.5, 'libraries', 'takes, admit / rate-limiter-flexible', ratioName(PAIR.admit, 'busy')),
  atLeast(0.9, PYTHON, 'takes, 1 thread, Python / redis-py', ratioName(PAIR.pythonTake, 'lone')),
  atLeast(1.5, PYTHON, 'takes, 8 threads, Python / redis-py', ratioName(PAIR.pythonTake, 'busy')),
  atLeast(1.3, PYTHON, 'takes, 64 tasks, Python / redis-py', ratioName(PAIR.asyncioTake, 'busy')),
  atLeast(0.4, PYTHON, 'cycles, 1 thread, Python / redis-py', ratioName(PAIR.pythonLock, 'lone')),
  atLeast(0.7, PYTHON, 'cycles, 8 threads, Python / redis-py', ratioName(PAIR.pythonLock, 'busy')),
  atLeast(1, PYTHON, 'cycles, 64 tasks, Python / redis-py', ratioName(PAIR.asyncioLock, 'busy')),
  atMost(
    1.4,
    'libraries',
    'server CPU, HTTP take / bare Fastify POST',
    ratioName(PAIR.fastify, 'busy, server CPU each'),
  ),
  atLeast(
    1,
    'allowance',
    'allowance takes, 1 member / deduplicating Redis',
    ratioName(ALLOWANCE_PAIRS.deduplicating, ALLOWANCE_TAKES),
  ),
  atMost(5, 'gateway', 'latency added by a gateway check, follower / leader', [
    'added by a check, follower, p50',
    'added by a check, leader, p50',
  ]),
  ...['1,000', '1,000,000'].map((keys) =>
    atLeast(
      1.5,
      'quota',
      `per-key decisions, ${keys} keys, Leasehold / Redis`,
      ratioName(QUOTA_PAIR, `per key, ${keys} keys`),
    ),
  ),
  atMost(1, 'peers', 'time of a lone cycle, 3 members / ZooKeeper', onRaft(LONE)),
  atMost(1.5, 'peers', 'time of a lone cycle, on etcd / etcd', onEtcd(LONE)),
  atLeast(4.5, 'peers', 'cycles at 512 in flight, 3 members / ZooKeeper', onRaft(SATURATED)),
  atLeast(6, 'peers', 'cycles at 512 in flight, on etcd / etcd', onEtcd(SATURATED)),
  atMost(1, 'failover', 'write gap with a paused leader, client at the leader / at a follower', [
    'leader paused: write gap at the leader, median',
    'leader paused: write gap at the follower, median',
  ]),
]

/** The ratio of each repeat, or one ratio of two medians. Empty if the report lacks a figure. */
function ratiosOf(report: Report, { scenario: scenarios, figures }: Aim): readonly number[] {
  const scenario = [scenarios].flat().find((one) => [figures].flat().every((name) => hasFigure(report, one, name)))
  if (scenario === undefined) return []
  if (typeof figures === 'string') return findingOf(report, scenario, figures).values
  return [figureOf(report, scenario, figures[0]) / figureOf(report, scenario, figures[1])]
}

/** A table of the aims, with one column for each report. */
export function aimsText(reports: readonly Report[]): string {
  const rows = AIMS.map((aim) => [
    aim.name,
    `${aim.sense} ${aim.times}x`,
    ...reports.map((report) => {
      const values = ratiosOf(report, aim)
      const ratio = median(values)
      if (!(ratio > 0 && Number.isFinite(ratio))) return 'not measured'
      return `${formatRatio({ value: ratio, values })} ${meets({ ...aim, of: 'absolute' }, ratio) ? 'pass' : 'FALLS SHORT'}`
    }),
  ])
  return `aims\n${table(rows)}\n`
}
