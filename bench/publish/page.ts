/** Renders the generated regions of the performance page and the README, and the chart. To add a table, add an entry to REGIONS. */
import { etcd } from '../competitors/etcd.js'
import { isLeasehold, leaseholdCluster, leaseholdOnEtcd } from '../competitors/leasehold.js'
import { zookeeper } from '../competitors/zookeeper.js'
import { caveats, formatNumber, markdownTable } from '../report/report.js'
import { renderSvg } from '../report/svg-chart.js'
import { GOODPUT_CHART } from '../scenarios/overload-charts.js'
import { ON_POSTGRES } from '../scenarios/postgres.js'
import {
  allowancesTable,
  librariesTable,
  redisTable,
  replicatedLocksTable,
  summaryTable,
  takesTable,
} from './ratio-tables.js'
import { problemsOf } from './refusals.js'
import { figureOf, hasFigure, MissingScenario, type Results, scenarioOf } from './results.js'

/** Returns a formatted figure. */
type Cell = (scenario: string, figure: string) => string
type Region = (cell: Cell, results: Results) => string

const CLUSTER = leaseholdCluster.name
const ON_ETCD = leaseholdOnEtcd.name
const FAILOVER_SCENARIOS: Readonly<Record<string, string>> = {
  [ON_POSTGRES]: 'postgres-failover',
  [ON_ETCD]: 'etcd-failover',
  [CLUSTER]: 'failover',
}

/** A table with one row for each lock service. */
function serviceTable({ services }: Results, head: readonly string[], row: (service: string) => string[]): string {
  return markdownTable(
    ['Service', ...head],
    services.map(({ name }) => [name, ...row(name)]),
  )
}

const latency = (cell: Cell, scenario: string, load: string): string =>
  `${cell(scenario, `${load}, p50`)}/${cell(scenario, `${load}, p99`)}`

/** The lines that must precede figures that are not fit to publish. */
function warning(results: Results): string[] {
  if (results.trial) return ['**These figures come from a shortened trial run, and are not representative.**', '']
  const problems = problemsOf(results)
  return problems.length === 0 ? [] : [`**Some figures are unreliable:** ${problems.join('. Also, ')}.`, '']
}

/** When and where the results were measured. */
function runLines(results: Results): string[] {
  const { at, command, durationS, machine, services, postgres, libraries = [], busyCores } = results
  const versions = [
    `Node ${machine.node}`,
    ...services.flatMap(({ version }) => version ?? []),
    postgres ?? [],
    libraries,
  ].flat()
  const { syncedBatchMs } = scenarioOf(results, 'peers').raw
  return [
    `- Run: \`${command}\`, ${at.slice(0, 10)}, ${Math.round(durationS)} s, revision ${machine.revision}`,
    `- Hardware: ${machine.cores} cores (${machine.cpu}), ${Math.round(machine.memoryMB / 1_000)} GB, ${formatNumber(syncedBatchMs)} ms per synced write`,
    `- System: ${machine.platform}, with other processes using at most ${Math.max(...busyCores).toFixed(2)} cores between scenarios`,
    `- Versions: ${versions.join(', ')}`,
    ...results.scenarios.flatMap(caveats).map((text) => `- Caveat: ${text}`),
    ...results.scenarios.flatMap(({ notes }) =>
      notes.filter((note) => note.startsWith('Caveat:')).map((note) => `- ${note}`),
    ),
  ]
}

const setup: Region = (_, results) => [...warning(results), ...runLines(results)].join('\n')

const libraries: Region = (cell, results) =>
  `${librariesTable(results)}\n\nChecking a held lease with \`remainingMs()\` needs no network call, and takes ${cell('check', 'remainingMs()')} ns.`

const FAULTS = ['killed', 'paused']

/** `role` is where Leasehold's client is connected. The peers' client is connected to every member. */
function writeGap(cell: Cell, service: string, fault: string, statistic: string, role = 'leader'): string {
  const scenario = FAILOVER_SCENARIOS[service]
  return scenario === undefined
    ? cell('peer-failover', `${service}: leader ${fault}: write gap, ${statistic}`)
    : cell(scenario, `leader ${fault}: write gap at the ${role}, ${statistic}`)
}

const failover: Region = (cell) => {
  const row = (service: string, client: string, role?: string): string[] => [
    service,
    client,
    ...FAULTS.map((fault) =>
      ['median', 'max'].map((statistic) => writeGap(cell, service, fault, statistic, role)).join('/'),
    ),
  ]
  return markdownTable(
    ['Service', 'Client at', 'Leader killed, median/worst ms', 'Leader paused, median/worst ms'],
    [
      ...Object.keys(FAILOVER_SCENARIOS).flatMap((service) => [
        row(service, 'the leader'),
        row(service, 'a follower', 'follower'),
      ]),
      ...[etcd, zookeeper].map(({ name }) => row(name, 'every member')),
    ],
  )
}

const memory: Region = (cell, results) =>
  serviceTable(
    results,
    ['Idle, MB', `${cell('memory', 'locks')} locks, MB`, 'Resident bytes per lock', 'Live bytes per lock'],
    (service) => [
      ...['idle', 'locks held', 'growth per lock'].map((figure) => cell('memory', `${service}: ${figure}`)),
      isLeasehold(service) ? cell('memory', `${service}: live per lock`) : '-',
    ],
  ) +
  `\n\nThe row for ${ON_ETCD} excludes etcd, whose largest node uses ${cell('memory', `${ON_ETCD}: store, locks held`)} MB with the locks held.`

const ROLES = Object.entries({ leader: 'at the leader', follower: 'at a follower' })

/** The soak's copy of Envoy is optional, and so are its rows. */
const PROXY_STEPS = Object.entries({ nginx: 'a check', Envoy: 'ShouldRateLimit' })

const gateway: Region = (cell, results) => {
  const rows = PROXY_STEPS.filter(([, step]) => hasFigure(results, 'gateway', `added by ${step}, leader, p50`)).map(
    ([proxy, step]) => [proxy, ...ROLES.map(([role]) => latency(cell, 'gateway', `added by ${step}, ${role}`))],
  )
  return markdownTable(
    ['Added latency with one request in flight, p50/p99 ms', ...ROLES.map(([, where]) => where)],
    rows,
  )
}

/** The README's table, which repeats figures of the page. */
const summary: Region = (_, results) => [...warning(results), summaryTable(results)].join('\n')

const REGIONS: Readonly<Record<string, Region>> = {
  setup,
  'replicated-locks': (_, results) => replicatedLocksTable(results),
  allowances: (_, results) => allowancesTable(results),
  failover,
  redis: (_, results) => redisTable(results),
  libraries,
  takes: (_, results) => takesTable(results),
  memory,
  gateway,
}

const REGION = /^(<!-- generated: (\S+) -->\n)[\s\S]*?^(<!-- end generated -->)/gm

/** Replaces the contents of each region. Throws unless the page has exactly the given regions. */
export function replaceRegions(page: string, contents: ReadonlyMap<string, string>): string {
  const unused = new Set(contents.keys())
  const replaced = page.replace(REGION, (_, start: string, name: string, end: string) => {
    if (!unused.delete(name)) throw new Error(`the page has an unknown or repeated region "${name}"`)
    return `${start}${contents.get(name)}\n${end}`
  })
  if (unused.size > 0) throw new Error(`the page lacks the regions: ${[...unused].join(', ')}`)
  return replaced
}

/** Null if the run lacks a scenario that is needed. */
function unlessMissing(draw: () => string): string | null {
  try {
    return draw()
  } catch (error) {
    if (error instanceof MissingScenario) return null
    throw error
  }
}

function render(page: string, regions: typeof REGIONS, results: Results): string {
  const cell: Cell = (scenario, figure) => formatNumber(figureOf(results, scenario, figure))
  const contents = new Map(
    Object.entries(regions).map(([name, region]) => [
      name,
      unlessMissing(() => region(cell, results)) ?? 'Not measured in this run.',
    ]),
  )
  return replaceRegions(page, contents)
}

export const renderPage = (page: string, results: Results): string => render(page, REGIONS, results)
export const renderReadme = (page: string, results: Results): string => render(page, { summary }, results)

function goodputChart(results: Results): string {
  const goodput = scenarioOf(results, 'overload').pictures.find(({ title }) => title === GOODPUT_CHART)
  if (goodput === undefined) throw new Error('the scenario "overload" has no goodput chart')
  return renderSvg(goodput)
}

/** Returns the SVG charts by file name, except those that the run has no figures for. */
export function renderCharts(results: Results): ReadonlyMap<string, string> {
  const svg = unlessMissing(() => goodputChart(results))
  return new Map(svg === null ? [] : [['goodput.svg', svg]])
}
