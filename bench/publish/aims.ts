/** The ratios that Leasehold aims for. Each divides two figures of one run, so that it carries over to other machines. */
import { etcd } from '../competitors/etcd.js'
import { leaseholdCluster, leaseholdOnEtcd } from '../competitors/leasehold.js'
import { zookeeper } from '../competitors/zookeeper.js'
import { formatNumber, meets, type Report, type Target, table } from '../report/report.js'
import { figureOf, hasFigure } from './results.js'

interface Aim extends Omit<Target, 'of'> {
  readonly name: string
  readonly scenario: string
  readonly figures: readonly [dividend: string, divisor: string]
}

const LONE = 'cycles, 1 in flight, p50'
const SATURATED = 'cycles, 512 in flight'
const onRaft = (load: string) => [`${leaseholdCluster.name}: ${load}`, `${zookeeper.name}: ${load}`] as const
const onEtcd = (load: string) => [`${leaseholdOnEtcd.name}: ${load}`, `${etcd.name}: ${load}`] as const
const atMost = (times: number, scenario: string, name: string, figures: Aim['figures']): Aim => ({
  sense: 'at most',
  times,
  scenario,
  name,
  figures,
})
const atLeast: typeof atMost = (...aim) => ({ ...atMost(...aim), sense: 'at least' })

const AIMS: readonly Aim[] = [
  atMost(5, 'gateway', 'latency added by a gateway check, follower / leader', [
    'added by a check, follower, p50',
    'added by a check, leader, p50',
  ]),
  ...['1,000', '1,000,000'].map((keys) =>
    atLeast(1.5, 'quota', `per-key decisions, ${keys} keys, Leasehold / Redis`, [
      `per key, ${keys} keys: decisions`,
      `per key, ${keys} keys, Redis: decisions`,
    ]),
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

/** NaN if the report lacks either figure. */
function ratioOf(report: Report, { scenario, figures }: Aim): number {
  if (!figures.every((name) => hasFigure(report, scenario, name))) return Number.NaN
  return figureOf(report, scenario, figures[0]) / figureOf(report, scenario, figures[1])
}

/** A table of the aims, with one column for each report. */
export function aimsText(reports: readonly Report[]): string {
  const rows = AIMS.map((aim) => [
    aim.name,
    `${aim.sense} ${aim.times}x`,
    ...reports.map((report) => {
      const ratio = ratioOf(report, aim)
      if (!(ratio > 0 && Number.isFinite(ratio))) return 'not measured'
      return `${formatNumber(ratio)}x ${meets({ ...aim, of: 'absolute' }, ratio) ? 'pass' : 'FALLS SHORT'}`
    }),
  ])
  return `aims\n${table(rows)}\n`
}
