/** Renders the tables that have ratios. Each ratio follows a cell with the two figures that it divides. */
import { etcd } from '../competitors/etcd.js'
import { CLIENT, PAIR } from '../libraries/names.js'
import type { Pair } from '../load/side-by-side.js'
import { formatNumber, markdownTable, type Report } from '../report/report.js'
import { ALLOWANCE_PAIRS, ALLOWANCE_TAKES } from '../scenarios/allowance.js'
import { LOCK_PAIRS } from '../scenarios/peers.js'
import { TO_PLAIN_TABLE } from '../scenarios/postgres.js'
import { TAKES_WORKLOADS, TO_REDIS } from '../scenarios/takes.js'
import { type Quotient, quotientOf } from './quotient.js'
import { figureOf, type Results } from './results.js'

const RATIO = 'Ratio (range)'
const BUSY_CYCLES = 'cycles, 64 in flight'
const SATURATED_CYCLES = 'cycles, 512 in flight'
const LONE_CYCLES = 'cycles, 1 in flight, p50'

const cells = ({ figures, ratio }: Quotient): [string, string] => [figures.join(' / '), ratio]

/** Formats the figures of one scenario. */
function cellsOf(report: Report, scenario: string) {
  const compared = ([dividend, divisor]: Pair, figure: string): [figures: string, ratio: string] =>
    cells(quotientOf(report, scenario, `${dividend}: ${figure}`, `${divisor}: ${figure}`))
  return {
    compared,
    both: (pair: Pair, figure: string): string => compared(pair, figure)[0],
    value: (service: string, figure: string): string =>
      formatNumber(figureOf(report, scenario, `${service}: ${figure}`)),
  }
}

/** A row's label, and the figure that it shows. */
type Load = readonly [label: string, figure: string]

const loadOf = ({ name, inFlight }: { name: string; inFlight: number }): Load =>
  inFlight === 1 ? [`${name}, ms (lower is better)`, `${name}, p50`] : [`${name}, per second`, name]

/**
 * The setups that are recommended for production. Locks on etcd are compared with etcd itself, because its Node.js
 * library writes three times in a cycle.
 */
export function summaryTable(results: Results): string {
  const row = (scenario: string, busy: string, lone: string) => (what: string, other: string, pair: Pair) => {
    const { both, compared } = cellsOf(results, scenario)
    return [what, other, ...compared(pair, busy), both(pair, lone)]
  }
  const onWire = (scenario: string) => row(scenario, BUSY_CYCLES, LONE_CYCLES)
  const library = row('libraries', 'busy', 'lone, p50')
  const etcdRelease = results.services.find(({ name }) => name === etcd.name)?.version?.replace(/\.\d+$/, '')
  return markdownTable(
    ['Leasehold', 'Compared with', 'Per second', RATIO, 'One at a time, ms'],
    [
      onWire('postgres')(
        `Locks, two members on ${results.postgres?.replace(/\.\d+$/, '')}`,
        'a lock table',
        TO_PLAIN_TABLE,
      ),
      onWire('peers')('Locks, three members on etcd', `${etcdRelease}`, LOCK_PAIRS.onEtcd),
      library('Node.js locks, one server', 'Redis with `redlock`', PAIR.redlock),
      library('Node.js rate limits, one server', 'Redis with `rate-limiter-flexible`', PAIR.admit),
      library('Python rate limits, one server', 'a Redis script', PAIR.pythonTake),
    ],
  )
}

/** One row for each load of each pair. */
function loadsTable(
  report: Report,
  rows: readonly (readonly [scenario: string, pair: Pair, loads: readonly Load[]])[],
): string {
  return markdownTable(
    ['Leasehold / other', 'Load', 'Figures', RATIO],
    rows.flatMap(([scenario, pair, loads]) =>
      loads.map(([label, figure], at) => [
        at === 0 ? pair.join(' / ') : '',
        label,
        ...cellsOf(report, scenario).compared(pair, figure),
      ]),
    ),
  )
}

const CYCLES: readonly Load[] = [
  ['cycles per second, 64 in flight', BUSY_CYCLES],
  ['cycles per second, 512 in flight', SATURATED_CYCLES],
  ['one cycle at a time, ms (lower is better)', LONE_CYCLES],
]
const RENEWALS: Load = ['renewals per second', 'renewals, 512 in flight']

export const replicatedLocksTable = (report: Report): string =>
  loadsTable(report, [
    ['postgres', TO_PLAIN_TABLE, CYCLES],
    ['peers', LOCK_PAIRS.onEtcd, [...CYCLES, RENEWALS]],
    ['peers', LOCK_PAIRS.onRaft, CYCLES],
    ['libraries', PAIR.onEtcd, [['cycles per second, 64 in flight', 'busy']]],
  ])

const TAKES: readonly Load[] = [
  ['takes per second on 64 keys, 64 in flight', 'takes on 64 keys, 64 in flight'],
  ['takes per second on one key, 64 in flight', 'takes on one key, 64 in flight'],
  ['one take at a time, ms (lower is better)', 'takes, 1 in flight, p50'],
]

export const allowancesTable = (report: Report): string => loadsTable(report, [['postgres', TO_PLAIN_TABLE, TAKES]])

export function redisTable(report: Report): string {
  const table = loadsTable(report, [
    ['peers', LOCK_PAIRS.single, [...CYCLES, RENEWALS]],
    [
      'allowance',
      ALLOWANCE_PAIRS.deduplicating,
      [['takes per second on 100,000 keys, 512 in flight', ALLOWANCE_TAKES]],
    ],
  ])
  const plain = cellsOf(report, 'allowance').value(ALLOWANCE_PAIRS.plain[1], ALLOWANCE_TAKES)
  return `${table}\n\nA script that only increments a counter, and so charges a retry twice, reaches ${plain} takes per second.`
}

export function librariesTable(report: Report): string {
  const { value, both, compared } = cellsOf(report, 'libraries')
  const pairs = [PAIR.redlock, PAIR.pythonLock, PAIR.asyncioLock, PAIR.admit, PAIR.pythonTake, PAIR.asyncioTake]
  return markdownTable(
    ['Leasehold / other', 'Per second', RATIO, 'One at a time, ms'],
    [
      ...pairs.map((pair) => [pair.join(' / '), ...compared(pair, 'busy'), both(pair, 'lone, p50')]),
      ...[CLIENT.httpLock, CLIENT.httpTake].map((name) => [name, value(name, 'busy'), '-', value(name, 'lone, p50')]),
    ],
  )
}

export function takesTable(report: Report): string {
  const { compared } = cellsOf(report, 'takes')
  return markdownTable(
    ['Decisions', 'Leasehold / Redis', RATIO],
    TAKES_WORKLOADS.map(loadOf).map(([label, figure]) => [label, ...compared(TO_REDIS, figure)]),
  )
}
