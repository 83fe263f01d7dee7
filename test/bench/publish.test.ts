import { replaceRegions } from '#bench/publish/page.js'
import { PLAN } from '#bench/publish/plan.js'
import { figureOf, type Results } from '#bench/publish/results.js'
import { renderBars } from '#bench/report/bar-chart.js'
import { SCENARIOS } from '#bench/scenarios/index.js'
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
  for (const { scenario } of PLAN)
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
