import { scaleUnavailable } from '#bench/scenarios/scale.js'
import { cpuLimitUnavailable } from '#bench/system/cpu-limit.js'
import t from '#tap'
import { assertHasTargets, runTiny } from './tiny.js'

for (const name of ['lease', 'check', 'shards']) {
  t.test(`${name} runs, and produces a figure for each target`, async (t) =>
    assertHasTargets(t, await runTiny(t, name)),
  )
}

for (const scenario of ['failover', 'postgres-failover', 'heavy', 'subscribers']) {
  t.test(`${scenario} runs with three members, and every figure is a number`, async (t) => {
    await runTiny(t, scenario, { members: 3, shrink: 10_000 })
  })
}

for (const scenario of ['features', 'load', 'libraries', 'go', 'allowance', 'postgres']) {
  t.test(`${scenario} runs, and its results are verified`, async (t) => {
    await runTiny(t, scenario)
  })
}

t.test('takes runs, and produces a figure for each target', async (t) => {
  assertHasTargets(t, await runTiny(t, 'takes', { members: 3 }))
})

t.test('fairness runs through each interface, and no take fails', async (t) => {
  const report = await runTiny(t, 'fairness', { members: 3 })
  assertHasTargets(t, report)
  for (const { name, value } of report.findings) if (name.endsWith(': failed')) t.equal(value, 0, name)
})

t.test('totals runs, and denies nothing where all takes should be admitted', async (t) => {
  const report = await runTiny(t, 'totals', { members: 3 })
  assertHasTargets(t, report)
  for (const { name, value } of report.findings) if (/all admitted.*: denied/.test(name)) t.equal(value, 0, name)
})

t.test('the schedules scenario runs', async (t) => {
  await runTiny(t, 'schedules')
})

t.test('the usage-table scenario runs', async (t) => {
  await runTiny(t, 'usage-table')
})

t.test('the partitions scenario runs', async (t) => {
  await runTiny(t, 'partitions')
})

t.test('gateway runs, and produces a figure for each target', async (t) => {
  assertHasTargets(t, await runTiny(t, 'gateway', { members: 3 }))
})

t.test('overload runs, and every figure is a number', { skip: cpuLimitUnavailable() ?? false }, async (t) => {
  await runTiny(t, 'overload', { seconds: 0.5, shrink: 100 })
})

t.test('scale runs, and every load has successes', { skip: scaleUnavailable() ?? false }, async (t) => {
  const report = await runTiny(t, 'scale', { seconds: 1 })
  assertHasTargets(t, report)
  const throughputs = report.findings.filter(({ name }) => name.endsWith(': throughput'))
  t.equal(throughputs.length, 12)
  for (const { name, value } of throughputs) t.ok(value > 0, name)
})
