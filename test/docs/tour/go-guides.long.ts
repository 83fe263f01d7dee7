/** Runs the Go programs of the Go client's README and of the guides, and the module's examples, against a real server. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from '#tap'
import { goMissing } from '../../go/go.js'
import { isListening } from '../../support/listen.js'
import { ProcessCluster } from '../../support/process-cluster.js'
import { freePorts } from '../../support/system/ports.js'
import { waitFor } from '../../support/until.js'
import { GO_README, GoModule, programWith, runsOf } from './go-programs.js'
import { manualPages, ROOT } from './pages.js'
import { edited, type Program } from './programs.js'
import { countOf, exitOf, untilPrinted } from './recipes.js'

const skip = goMissing()

t.test('the Go programs', { skip }, async (t) => {
  const cluster = new ProcessCluster(t)
  const url = cluster.url(await cluster.serve('n1'))
  const [port] = await freePorts(1)
  const [lock, leader, schedule, limit, shard] = runsOf(GO_README) as [string, string, string, string, string]
  const [worker, caller] = runsOf('docs/use/shards.md') as [string, string]
  const [exporter, candidate] = runsOf('docs/use/locks.md') as [string, string]
  const runs = {
    lock,
    leader,
    schedule: edited(schedule, { 'time.Hour': 'time.Second' }),
    limit,
    shard,
    export: exporter,
    candidate,
    report: edited(runsOf('docs/use/schedules.md')[0]!, { '0 * * * *': '* * * * * *' }),
    service: edited(runsOf('docs/use/rate-limits.md')[0]!, { ':3000': `:${port}`, '2 * time.Second': 'time.Minute' }),
    plan: runsOf('docs/use/plans.md')[0]!,
    worker,
    caller: edited(caller, { '5 * time.Second': 'time.Minute' }),
  }
  t.equal([GO_README, ...manualPages()].flatMap(runsOf).length, Object.keys(runs).length, 'every program is here')
  const hung = (option: string) =>
    edited(candidate, {
      'RenewOnUse: true': `TTL: 4 * time.Second, ${option}`,
      'Sleep(time.Second)': 'Sleep(time.Hour)',
    })
  const variants = { hungOnUse: hung('RenewOnUse: true'), hungFor: hung('RenewFor: 4 * time.Second') }

  const module = new GoModule(t)
  for (const [name, run] of Object.entries({ ...runs, ...variants })) module.write(`${name}/main.go`, programWith(run))
  const examples = readFileSync(join(ROOT, 'go/example_test.go'), 'utf8')
  module.write('examples/example_test.go', examples.replaceAll('// Prints:', '// Output:'))
  await module.install(ROOT)
  await module.build()

  const env = { LEASEHOLD_URL: url }
  const shell = (script: string) =>
    module.shell(script, { ...env, PATH: `${join(ROOT, 'node_modules/.bin')}:${process.env.PATH}` })
  const start = (name: keyof typeof runs | keyof typeof variants, more = {}) => module.start(name, { ...env, ...more })
  const resultOf = async (program: Program) => [await exitOf(program), program.output()]
  const stop = (program: Program) => {
    program.child.kill('SIGTERM')
    return exitOf(program)
  }

  await t.test("the module's examples", async (t) => {
    await shell(examples.match(/(?<=^\/\/\t)leasehold .*/gm)!.join('\n'))
    const output = await shell('go test -count=1 -v ./examples')
    t.same(output.match(/(?<=^--- PASS: )\w+/gm), examples.match(/(?<=^func )Example\w+/gm))
  })

  await t.test('locks', async (t) => {
    t.match(await resultOf(start('lock')), [0, /^fencing token \d+\n$/])
    const copies = [start('export'), start('export')]
    t.same(await Promise.all(copies.map(exitOf)), [0, 0])
    const outputs = copies.map((one) => one.output()).sort()
    const first = Number(/\d+/.exec(outputs[0]!))
    const pagesOf = (token: number) => `token ${token}: page 1\ntoken ${token}: page 2\n`
    t.same(outputs, [first, first + 1].map(pagesOf))
  })

  await t.test('a task that a signal interrupts has failed', async (t) => {
    const path = `${url}/v1/leases/nightly%2Freport`
    const body = JSON.stringify({ holder: 'other', ttlMs: 600_000 })
    await fetch(path, { method: 'PUT', headers: { 'content-type': 'application/json' }, body })
    const waiter = start('lock')
    await waitFor('it waits', async () => ((await (await fetch(path)).json()) as { waiters?: number }).waiters === 1)
    t.equal(await stop(waiter), 1)
  })

  for (const [name, lease] of [
    ['leader', 'billing%2Fleader'],
    ['candidate', 'jobs%2Fleader'],
  ] as const)
    await t.test(`a standby follows the ${name} that stops`, async (t) => {
      const first = start(name)
      await untilPrinted(first, 'leading')
      const standby = start(name)
      await waitFor('the standby waits', async () => {
        const { waiters } = (await (await fetch(`${url}/v1/leases/${lease}`)).json()) as { waiters?: number }
        return waiters === 1
      })
      t.equal(countOf(standby, 'leading'), 0)
      t.equal(await stop(first), 0)
      await untilPrinted(standby, 'leading')
      t.equal(await stop(standby), 0)
    })

  await t.test('a leader that hangs is replaced, with either option', async (t) => {
    const leaders = [start('hungOnUse')]
    await untilPrinted(leaders[0]!, 'leading')
    for (const name of ['hungFor', 'candidate'] as const) {
      leaders.push(start(name))
      await untilPrinted(leaders.at(-1)!, 'leading')
    }
    t.same(
      leaders.map(({ child }) => child.exitCode),
      [null, null, null],
    )
  })

  await t.test('schedules', async (t) => {
    const [cleanup, report] = [start('schedule'), start('report')]
    await untilPrinted(cleanup, 'cleaning up until')
    await untilPrinted(report, 'report from', 2)
    t.same([await stop(cleanup), await stop(report)], [0, 0])
    t.match(report.output(), /^report from \S+ to (\S+), token \d+\nreport from \1 to /m)
  })

  await t.test('limits', async (t) => {
    for (const quota of ['uploads', 'api/by-address']) await shell(`leasehold quota set ${quota} --per-key --rate 2/h`)
    for (const admitted of [true, true, false]) t.same(await resultOf(start('limit')), [0, `admitted: ${admitted}\n`])
    const service = start('service')
    await waitFor('the service listens', () => isListening(port!))
    const statuses = []
    for (const address of ['203.0.113.7', '203.0.113.7', '203.0.113.7', '198.51.100.1'])
      statuses.push((await fetch(`http://127.0.0.1:${port}`, { headers: { 'x-forwarded-for': address } })).status)
    t.same(statuses, [200, 200, 429, 200])
    t.equal(await stop(service), 0)
  })

  await t.test("a take is counted under its customer's plan", async (t) => {
    await shell('leasehold quota set api --per-key --allowance 50/month --plan-allowance pro=100/month')
    t.same(await resultOf(start('plan')), [0, 'admitted: true\n'])
    t.match(await shell('leasehold quota usage api'), / 1 +pro +acme$/m)
  })

  await t.test('a tenant stays within its shard', async (t) => {
    await shell('leasehold pool set backend --shard-size 2 --replacements 0 --meta-bytes-max 32')
    const [w1, w2, w3] = ['w1', 'w2', 'w3', 'w4'].map((WORKER_ID) => start('worker', { WORKER_ID }))
    await waitFor('all are up', async () => (await shell('leasehold pool get backend')).includes('4 up'))
    t.match(await resultOf(start('shard')), [0, /^calling w[23] at http:\S+\n$/])
    w2!.child.kill('SIGKILL')
    await exitOf(w2!)
    t.same(await resultOf(start('caller')), [0, 'acme: w3\n'])
    w3!.child.kill('SIGKILL')
    await exitOf(w3!)
    t.match(await resultOf(start('caller')), [1, /cannot route "acme"/])
    t.equal(await stop(w1!), 0)
  })
})
