/** Renders the tables that compare services: the README's, libraries, CPU time, locks on the wire, and allowances. */
import { CLIENT, PAIR } from '../libraries/names.js'
import { type Pair, ratioName } from '../load/side-by-side.js'
import { formatNumber, formatRatio, markdownTable, type Report } from '../report/report.js'
import { ALLOWANCE_PAIRS, ALLOWANCE_SERVICES, ALLOWANCE_TAKES } from '../scenarios/allowance.js'
import { LOCK_PAIRS, ON_ETCD_PAIR, ON_RAFT_PAIR } from '../scenarios/peers.js'
import { figureOf, findingOf } from './results.js'

/** Formats the figures of one scenario. */
function cellsOf(report: Report, scenario: string) {
  const value = (service: string, figure: string): string =>
    formatNumber(figureOf(report, scenario, `${service}: ${figure}`))
  return {
    value,
    both: (pair: Pair, figure: string): string => pair.map((service) => value(service, figure)).join(' / '),
    ratio: (pair: Pair, figure: string): string => formatRatio(findingOf(report, scenario, ratioName(pair, figure))),
  }
}

/** Replicated locks are compared with etcd itself, because its Node.js library writes three times in a cycle. */
export function summaryTable(report: Report): string {
  const row = (scenario: string, busy: string, lone: string) => (what: string, other: string, pair: Pair) => {
    const { both, ratio } = cellsOf(report, scenario)
    return [what, other, both(pair, busy), ratio(pair, busy), both(pair, lone)]
  }
  const onWire = row('peers', 'cycles, 64 in flight', 'cycles, 1 in flight, p50')
  const library = row('libraries', 'busy', 'lone, p50')
  return markdownTable(
    ['Leasehold', 'Compared with', 'Per second', 'Ratio (range)', 'One at a time, ms'],
    [
      onWire('Locks on three members', 'three etcd nodes', ON_RAFT_PAIR),
      onWire('Locks on three members on etcd', 'three etcd nodes', ON_ETCD_PAIR),
      library('Locks from Node.js', '`redlock`', PAIR.redlock),
      library('Rate limits from Node.js', '`rate-limiter-flexible`', PAIR.admit),
      library('Locks from Python', "`redis-py`'s lock", PAIR.pythonLock),
      library('Rate limits from Python', 'a `redis-py` script', PAIR.pythonTake),
    ],
  )
}

export function librariesTable(report: Report): string {
  const { value, both, ratio } = cellsOf(report, 'libraries')
  const pairs = [PAIR.onRaft, PAIR.onEtcd, PAIR.redlock, PAIR.admit, PAIR.pythonLock, PAIR.pythonTake]
  const asyncio = [PAIR.asyncioLock, PAIR.asyncioTake]
  return markdownTable(
    ['Leasehold / other', 'Per second', 'Throughput ratio (range)', 'One at a time, ms'],
    [
      ...[...pairs, ...asyncio].map((pair) => [
        pair.join(' / '),
        both(pair, 'busy'),
        ratio(pair, 'busy'),
        both(pair, 'lone, p50'),
      ]),
      ...[CLIENT.httpLock, CLIENT.httpTake].map((name) => [name, value(name, 'busy'), '-', value(name, 'lone, p50')]),
    ],
  )
}

export function cpuTable(report: Report): string {
  const { both, ratio } = cellsOf(report, 'libraries')
  const row = (pair: Pair, workload: string, side: string): string[] => {
    const figure = `${workload}, ${side} CPU each`
    return [pair.join(' / '), side, both(pair, figure), ratio(pair, figure)]
  }
  return markdownTable(
    ['CPU time per operation', 'In the', 'µs', 'Ratio (range)'],
    [
      row(PAIR.acquire, 'busy', 'client'),
      row(PAIR.pythonLock, 'lone', 'client'),
      row(PAIR.pythonTake, 'lone', 'client'),
      row(PAIR.fastify, 'busy', 'server'),
    ],
  )
}

export function lockRatiosTable(report: Report): string {
  const { ratio } = cellsOf(report, 'peers')
  const figures = ['cycles, 64 in flight', 'cycles, 512 in flight', 'cycles, 1 in flight, p50']
  return markdownTable(
    ['Ratio (range)', 'Cycles/s, 64 in flight', 'Cycles/s, 512 in flight', 'Time of a lone cycle (lower is better)'],
    LOCK_PAIRS.map((pair) => [pair.join(' / '), ...figures.map((figure) => ratio(pair, figure))]),
  )
}

export function allowancesTable(report: Report): string {
  const { value, ratio } = cellsOf(report, 'allowance')
  return markdownTable(
    ['Service', 'Takes/s', 'p50, ms', 'p99, ms', 'Throughput of 1 member against it (range)'],
    Object.values(ALLOWANCE_SERVICES).map((service) => {
      const pair = Object.values(ALLOWANCE_PAIRS).find(([, divisor]) => divisor === service)
      const values = ['', ', p50', ', p99'].map((suffix) => value(service, ALLOWANCE_TAKES + suffix))
      return [service, ...values, pair === undefined ? '-' : ratio(pair, ALLOWANCE_TAKES)]
    }),
  )
}
