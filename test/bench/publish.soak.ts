import { readFileSync } from 'node:fs'
import { COMPETITORS } from '#bench/competitors/index.js'
import { CLIENT } from '#bench/libraries/names.js'
import { underOneLeader } from '#bench/load/one-leader.js'
import { aimsText } from '#bench/publish/aims.js'
import { comparisonText } from '#bench/publish/compare.js'
import { busyMs, waitForIdle } from '#bench/publish/idle.js'
import { renderPage, renderReadme, replaceRegions } from '#bench/publish/page.js'
import { PLAN } from '#bench/publish/plan.js'
import { quotientOf } from '#bench/publish/quotient.js'
import { summaryTable } from '#bench/publish/ratio-tables.js'
import { problemsOf, usableScenarios, wrongEtcd, wrongNode } from '#bench/publish/refusals.js'
import { figureOf, type Results } from '#bench/publish/results.js'
import { caveats, type Report, type ScenarioReport } from '#bench/report/report.js'
import { ALLOWANCE_PAIRS, ALLOWANCE_TAKES } from '#bench/scenarios/allowance.js'
import { SCENARIOS } from '#bench/scenarios/index.js'
import { TO_PLAIN_TABLE } from '#bench/scenarios/postgres.js'
import { TAKES_WORKLOADS, TO_REDIS } from '#bench/scenarios/takes.js'
import t, { containing } from '#tap'

const region = (name: string, text: string): string => `<!-- generated: ${name} -->\n${text}<!-- end generated -->\n`

t.test('regions are replaced, and the prose around them is kept', async (t) => {
  const contents = new Map([
    ['a', 'costs $1'],
    ['b', 'x\ny'],
  ])
  const page = replaceRegions(`top\n${region('a', '')}middle\n${region('b', 'old\n')}end\n`, contents)
  t.equal(page, `top\n${region('a', 'costs $1\n')}middle\n${region('b', 'x\ny\n')}end\n`)
  t.equal(replaceRegions(page, contents), page, 'rendering again changes nothing')
  t.throws(() => replaceRegions(region('a', ''), contents), /lacks the regions: b/)
  t.throws(() => replaceRegions(page + region('c', ''), contents), /unknown or repeated region "c"/)
})

t.test('a missing figure or scenario is an error, and an unmeasured figure is NaN', async (t) => {
  const findings = [{ name: 'gap', value: Number.NaN }]
  const results = JSON.parse(JSON.stringify({ scenarios: [{ scenario: 'failover', findings }] })) as Results
  t.ok(Number.isNaN(figureOf(results, 'failover', 'gap')))
  t.throws(() => figureOf(results, 'failover', 'other'), /no figure "other"/)
  t.throws(() => figureOf(results, 'peers', 'gap'), /lack the scenario "peers"/)
})

t.test('the plan names only scenarios that exist', async (t) => {
  for (const { scenario } of PLAN)
    t.ok(
      SCENARIOS.some(({ name }) => name === scenario),
      scenario,
    )
})

t.test('only the Node major of the final image may publish', async (t) => {
  const dockerfile = 'FROM node:22-slim AS build\nFROM node:24-slim\n'
  t.equal(wrongNode('24.1.0', dockerfile), null)
  t.equal(wrongNode('22.24.0', dockerfile), 'this is Node 22.24.0, but the image runs Node 24')
  t.equal(wrongNode('24.1.0', 'FROM scratch'), 'the Dockerfile names no Node version')
})

t.test('busy time includes steal, but not idle time, I/O wait or guests', async (t) => {
  t.equal(busyMs('cpu  1 2 4 1000 2000 8 16 32 4000 0\ncpu0 1 1 1 1 1 1 1 1 1 1\n'), 630)
})

t.test('a busy machine gets a bounded time to become idle', async (t) => {
  const samples = [1.5, 0.3, 0.05, 2]
  t.equal(await waitForIdle(async () => samples.shift()!), 0.05)
  let count = 0
  t.equal(await waitForIdle(async () => ++count), 60)
})

function withRounds(rounds: number[], flat = true, failed = 0): ScenarioReport {
  const steadiness = [{ rounds, failed, warmUp: { seconds: 16, flat, cpuUs: [] } }]
  return { scenario: 'peers', findings: [{ name: 'cycles', unit: '/s', steadiness }] } as unknown as ScenarioReport
}

t.test('a busy machine and disagreeing rounds are problems, and an unfinished warm-up is a caveat', async (t) => {
  const settled = withRounds([1, 2, 3, 10, 10, 10, 11, 11], false, 3)
  t.strictSame(problemsOf({ busyCores: [0.01, 0.2], scenarios: [settled] }), [])
  t.strictSame(caveats(settled), [
    '"cycles" in peers was still warming up after 16 s',
    '"cycles" in peers had 3 failed operations, whose rounds were repeated',
  ])
  t.strictSame(problemsOf({ busyCores: [0.01, 0.5], scenarios: [withRounds([1, 2, 3, 4, 5])] }), [
    'the machine is busy: other processes use 0.50 cores, and the limit is 0.2',
    'the rounds of "cycles" in peers disagree: 1; 2; 3; 4; 5 /s',
  ])
})

function gatewayReport(values: Record<string, number>): Report {
  const findings = Object.entries(values).map(([role, value]) => ({
    name: `added by a check, ${role}, p50`,
    unit: 'ms',
    value,
  }))
  return { machine: { loadAverage: 0 }, scenarios: [{ scenario: 'gateway', findings }] } as unknown as Report
}
const cellsOf = (text: string, row: string): string[] | undefined =>
  text
    .split('\n')
    .find((line) => line.includes(row))
    ?.trim()
    .split(/ {2,}/)
    .slice(1)

t.test('a comparison lists the figures of either report', async (t) => {
  const text = comparisonText(gatewayReport({ leader: 2 }), gatewayReport({ leader: 1, follower: 3 }))
  t.strictSame(cellsOf(text, 'leader, p50'), ['ms', '2', '1', '0.5'])
  t.strictSame(cellsOf(text, 'follower, p50'), ['ms', '-', '3', '-'])
})

t.test('an aim shows its range, from either scenario that measures it', async (t) => {
  const name = 'asyncio take / redis.asyncio script: busy'
  const reports = Object.entries({ libraries: [0.3, 0.4, 0.5], python: [1.6, 1.2, 1.4] }).map(
    ([scenario, values]) => ({ scenarios: [{ scenario, findings: [{ name, values }] }] }) as unknown as Report,
  )
  t.strictSame(cellsOf(aimsText([...reports, gatewayReport({})]), 'takes, 64 tasks'), [
    'at least 1.3x',
    '0.4x (0.3 to 0.5) FALLS SHORT',
    '1.4x (1.2 to 1.6) pass',
    'not measured',
  ])
})

const CYCLES = [1, 64, 512].map((inFlight) => `cycles, ${inFlight} in flight`)
const TAKES = ['takes on 64 keys, 64 in flight', 'takes on one key, 64 in flight', 'takes, 1 in flight']
const LOADS: Readonly<Record<string, readonly [services: readonly string[], workloads: readonly string[]]>> = {
  peers: [COMPETITORS.map(({ name }) => name), [...CYCLES, 'renewals, 512 in flight']],
  libraries: [Object.values(CLIENT), ['busy', 'lone']],
  postgres: [TO_PLAIN_TABLE, [...CYCLES, ...TAKES]],
  takes: [TO_REDIS, TAKES_WORKLOADS.map(({ name }) => name)],
  allowance: [[...new Set(Object.values(ALLOWANCE_PAIRS).flat())], [ALLOWANCE_TAKES]],
  check: [[], []],
}
const SUFFIXES = ['', ', p50']

/** Three starts of every scenario that has a published ratio, with arbitrary figures from 0.1 to 10,000. */
function arbitraryResults(): Results {
  let seed = 1
  const next = (): number => {
    seed = (seed * 48_271) % 2_147_483_647
    return 10 ** ((5 * seed) / 2_147_483_647 - 1)
  }
  const scenarios = Object.entries(LOADS).map(([scenario, [services, workloads]]) => {
    const loads = services.flatMap((service) => workloads.map((workload) => `${service}: ${workload}`))
    const names = [...loads.flatMap((load) => SUFFIXES.map((suffix) => load + suffix)), 'remainingMs()']
    const findings = names.map((name) => ({ name, value: next(), values: [next(), next(), next()] }))
    return { scenario, findings, notes: [], raw: { syncedBatchMs: 1 } }
  })
  const services = COMPETITORS.map(({ name }) => ({ name, version: name.startsWith('etcd') ? 'etcd 3.6.1' : null }))
  return { at: '', machine: {}, busyCores: [0], services, postgres: 'PostgreSQL 18.1', scenarios } as unknown as Results
}

const readPage = (path: string): string => readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8')
const generated = (page: string): string => page.match(/<!-- generated: .*?<!-- end generated -->/gs)!.join('\n')
const numberOf = (text: string): number => Number(text.replaceAll(',', ''))

t.test(
  'every published ratio is the quotient of the figures beside it, in two digits and within its range',
  async (t) => {
    const page = renderPage(readPage('docs/performance.md'), arbitraryResults())
    const text = generated(page + renderReadme(readPage('README.md'), arbitraryResults()))
    const ratios = [...text.matchAll(/\| (\S+) \/ (\S+) \| (\S+)x \((\S+) to (\S+)\)/g)]
    t.equal(ratios.length, 33)
    t.equal(text.match(/\dx\b/g)!.length, ratios.length, 'no ratio lacks its figures')
    for (const [cell, ...texts] of ratios) {
      const [dividend, divisor, ratio, lowest, highest] = texts.map(numberOf) as [
        number,
        number,
        number,
        number,
        number,
      ]
      t.equal(ratio, Number((dividend / divisor).toPrecision(2)), cell)
      t.ok(lowest <= ratio && ratio <= highest, cell)
    }
    t.match(
      page,
      containing(region('failover', 'Not measured in this run.\n')),
      'a missing scenario blanks only its own table',
    )
  },
)

t.test('a ratio shows the figures of the start with the median ratio, not the median figures', async (t) => {
  const findings = [
    { name: 'a', values: [1_000, 9_004, 6_000] },
    { name: 'b', values: [1_000, 3_001, 1_200] },
  ]
  const report = { scenarios: [{ scenario: 's', findings }] } as unknown as Report
  t.strictSame(quotientOf(report, 's', 'a', 'b'), { figures: ['9,000', '3,000'], ratio: '3.0x (1.0 to 5.0)' })
})

t.test("each row of the README's table names a recommended setup", async (t) => {
  const rows = summaryTable(arbitraryResults()).split('\n').slice(2)
  for (const row of rows) t.match(row, /^\| [^|]+, (one server|two members on PostgreSQL 18|three members on etcd) \|/)
  t.match(rows[1], containing('| Locks, three members on etcd | etcd 3.6 |'))
})

t.test('only etcd 3.6 or later may be published', async (t) => {
  for (const version of ['etcd 3.6.0', 'etcd 3.10.1', 'etcd 4.0.0']) t.equal(wrongEtcd(version), null)
  for (const version of ['etcd 3.5.21', 'etcd unknown'])
    t.equal(wrongEtcd(version), `this is ${version}, but published figures need etcd 3.6 or later`)
})

t.test('a resumed run keeps neither disagreeing rounds nor the scenario before a busy machine', async (t) => {
  const [first, last] = [withRounds([5, 5, 5, 5, 5]), withRounds([7, 7, 7, 7, 7])]
  const scenarios = [first, withRounds([1, 2, 3, 4, 5]), last]
  t.strictSame(usableScenarios({ busyCores: [0, 0, 0, 0], scenarios }), [first, last])
  t.strictSame(usableScenarios({ busyCores: [0, 0, 0, 1], scenarios }), [first])
})

t.test('a measurement with an election is repeated at most twice, and is reported', async (t) => {
  const run = async (elections: number): Promise<[attempt: number, lastNote: string | undefined]> => {
    let term = 1
    const notes: string[] = []
    const bench = { note: (text: string) => void notes.push(text), progress: () => {} }
    const clusters = new Map([['A', { term: async () => term, lastOutput: '' }]])
    const attempt = await underOneLeader(bench, 'cycles', clusters, async (attempt) => {
      if (attempt <= elections) term++
      return attempt
    })
    return [attempt, notes.at(-1)?.split('. ')[0]]
  }
  t.strictSame(await run(0), [1, undefined])
  t.strictSame(await run(1), [2, 'Caveat: "cycles" was measured again after an election in A'])
  t.strictSame(await run(9), [3, `Caveat: one start's "cycles" includes an election in A, after 3 tries`])
})
