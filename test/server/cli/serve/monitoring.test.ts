/** The alert rules and the dashboard use only metrics that exist, and link to a runbook section that exists. */
import { readFileSync } from 'node:fs'
import { ANCHORS } from '@leasehold/console/app/runbook-anchors.js'
import t from '#tap'
import { scratch, serving } from '../../../support/process.js'

const read = (path: string) => readFileSync(new URL(`../../../../../docs/${path}`, import.meta.url), 'utf8')
const alerts = read('monitoring/alerts.yaml')
const dashboard = read('monitoring/dashboard.json')
const runbook = read('monitoring/runbook.md')

/** Metric names in expressions. A histogram's series map to its base name. */
const metricsIn = (text: string) =>
  new Set(
    [...text.matchAll(/\b(?:leasehold|process|nodejs)_[a-z_]+/g)].map(([name]) =>
      name.replace(/_(?:bucket|sum|count)$/, ''),
    ),
  )

t.test('a server exposes every metric that alerts, the dashboard and the manual name', async (t) => {
  const { url } = await serving(t, `${scratch(t)}/data`)
  const exposition = await (await fetch(`${url}/metrics`)).text()
  const exposed = new Set([...exposition.matchAll(/^# TYPE (\w+) /gm)].map(([, name]) => name!))
  for (const [where, text, atLeast] of [
    ['alerts.yaml', alerts, 12],
    ['dashboard.json', dashboard, 12],
    ['runbook.md', runbook, 2],
    ['monitoring.md', read('run/monitoring.md'), 2],
  ] as const) {
    const named = metricsIn(text)
    t.ok(named.size >= atLeast, `${where} names ${named.size}`)
    t.same(
      [...named].filter((name) => !exposed.has(name)),
      [],
      where,
    )
  }
})

t.test('each alert has a summary, a severity and a runbook link', async (t) => {
  const rules = alerts.split('- alert: ').slice(1)
  t.equal(new Set(rules.map((rule) => rule.split('\n')[0])).size, rules.length, 'each has its own name')
  for (const rule of rules)
    t.match(
      rule,
      /^Leasehold\w+\n {8}expr: (?:.|\n)+\n {8}labels: \{ severity: (?:page|ticket) \}\n {8}annotations:\n {10}summary: (?:".+"|>-(?:\n {12}.+)+)\n {10}runbook: docs\/monitoring\/runbook\.md#[a-z-]+\n/,
    )
})

t.test('every alert links to its own runbook section, and every section has an alert or a banner', async (t) => {
  const linked = [...alerts.matchAll(/runbook\.md#(.+)/g)].map(([, anchor]) => anchor!)
  const sections = [...runbook.matchAll(/^## (.+)/gm)].map(([, title]) => title!.toLowerCase().replaceAll(' ', '-'))
  const onlyInConsole = ANCHORS.filter((anchor) => !linked.includes(anchor))
  t.same([...linked, ...onlyInConsole].sort(), sections.sort())
})

t.test('each dashboard panel has a description, and queries only the selected cluster', async (t) => {
  const { panels } = JSON.parse(dashboard) as {
    panels: { title: string; description: string; targets: { expr: string }[] }[]
  }
  for (const { title, description, targets } of panels) {
    t.ok(description, `${title} has a description`)
    t.ok(targets.length > 0 && targets.every(({ expr }) => expr.includes('job="$job"')), title)
  }
})
