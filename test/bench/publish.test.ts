import { PAIR } from '#bench/libraries/names.js'
import { aimsText } from '#bench/publish/aims.js'
import { comparisonText } from '#bench/publish/compare.js'
import { busyMs, waitForIdle } from '#bench/publish/idle.js'
import { replaceRegions } from '#bench/publish/page.js'
import { PLAN, SCALING_PLAN } from '#bench/publish/plan.js'
import { summaryTable } from '#bench/publish/ratio-tables.js'
import { problemsOf, wrongNode } from '#bench/publish/refusals.js'
import { figureOf, type Results } from '#bench/publish/results.js'
import { renderBars } from '#bench/report/bar-chart.js'
import { caveats, type Report, type ScenarioReport } from '#bench/report/report.js'
import { SCENARIOS } from '#bench/scenarios/index.js'
import { LOCK_PAIRS } from '#bench/scenarios/peers.js'
import t from '#tap'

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
  for (const { scenario } of [...PLAN, ...SCALING_PLAN])
    t.ok(
      SCENARIOS.some(({ name }) => name === scenario),
      scenario,
    )
})

t.test('bar lengths are proportional to their values', async (t) => {
  const bars = [100, 50, Number.NaN].map((value) => ({ name: 'a<b', value, highlighted: false }))
  const svg = renderBars('title', [{ title: 'panel', bars }])
  const [full, ...others] = [...svg.matchAll(/<rect class.*? width="(\d+)"/g)].map(([, width]) => Number(width))
  t.same(others, [full! / 2, 0])
  t.match(svg, /a&lt;b/)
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

t.test("the README's table compares replicated locks with etcd itself, and the others with libraries", async (t) => {
  const scenario = (name: string, pairs: readonly (readonly string[])[], figures: Record<string, number>) => ({
    scenario: name,
    findings: pairs
      .flatMap((pair) => [...pair, pair.join(' / ')])
      .flatMap((one) =>
        Object.entries(figures).map(([load, value]) => ({ name: `${one}: ${load}`, value, values: [value] })),
      ),
  })
  const onEtcd = LOCK_PAIRS.filter(([, other]) => other === 'etcd, 3 members')
  const scenarios = [
    scenario('peers', onEtcd, { 'cycles, 64 in flight': 2, 'cycles, 1 in flight, p50': 3 }),
    scenario('libraries', Object.values(PAIR), { busy: 4, 'lone, p50': 5 }),
  ]
  const rows = summaryTable({ scenarios } as unknown as Report).split('\n')
  t.equal(rows[2], '| Locks on three members | three etcd nodes | 2 / 2 | 2x | 3 / 3 |')
  t.equal(rows[4], '| Locks from Node.js | `redlock` | 4 / 4 | 4x | 5 / 5 |')
})
