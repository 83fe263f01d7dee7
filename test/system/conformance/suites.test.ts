/** The conformance suite is consistent and complete. This runs none of its scenarios. */
import { isDeepStrictEqual } from 'node:util'
import t from '#tap'
import { CLUSTER_EVENTS, type EntryPoint, type Feature, MOMENTS } from './harness/scenario.js'
import { SUITES } from './suites.js'

const scenarios = Object.values(SUITES).flatMap((suite) => suite.scenarios)
const CLIENTS: readonly EntryPoint[] = ['node', 'python', 'pythonAsync']
const FEATURES: readonly Feature[] = ['lock', 'leader', 'job', 'partition', 'rate', 'allowance']

t.test('scenarios have unique names', async (t) => {
  t.equal(new Set(scenarios.map(({ name }) => name)).size, scenarios.length)
})

t.test('each difference changes the expected result of a scenario at one of its entry points', async (t) => {
  for (const { situation, entryPoints, results } of Object.values(SUITES).flatMap((suite) => suite.differences)) {
    const pinned = Object.entries(results).flatMap(([name, result]) => {
      const scenario = scenarios.find((one) => one.name === name)
      t.ok(scenario && !isDeepStrictEqual({ ...scenario.expected, ...result }, scenario.expected), name)
      return scenario?.entryPoints ?? []
    })
    t.ok(
      entryPoints.some((one) => pinned.includes(one)),
      situation,
    )
  }
})

t.test('each client meets every outage in every feature, and every event at some moment', async (t) => {
  const lacking = CLIENTS.flatMap((client) => {
    const own = scenarios.filter(({ entryPoints }) => entryPoints.includes(client))
    const outages = [...CLUSTER_EVENTS, 'proxyReload'].flatMap((event) =>
      [
        ...FEATURES.filter((feature) => !own.some((one) => one.event === event && one.feature === feature)),
        ...MOMENTS.filter((moment) => !own.some((one) => one.event === event && one.moment === moment)),
      ].map((what) => `${event}, ${what}`),
    )
    const others = ['burst', 'changedSetting', 'missingKey', 'throw', 'overrun', 'shutdown']
    return [...outages, ...others.filter((event) => !own.some((one) => one.event === event))].map(
      (what) => `${client}: ${what}`,
    )
  })
  t.same(lacking, [])
})
