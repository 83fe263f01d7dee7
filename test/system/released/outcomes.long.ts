/** Failing work beside released clients, and on a cluster that keeps no outcome records or no runs yet. */
import { execFile, execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { createClient } from '@leasehold/client'
import t, { type Test } from '#tap'
import { captureWarnings } from '../../client/support/assertions.js'
import { pythonMissing } from '../../python/python.js'
import { leasehold, scratch } from '../../support/process.js'
import { HANG_MS, waitFor } from '../../support/until.js'
import { releasedLibrary } from './clients.js'
import { servingAtMidMonth } from './clock.js'
import { attempts, FAILURE, jobPath, SUCCESS, Work } from './format7-outcomes.js'
import { releasedFile, releasesSince } from './releases.js'
import { request, untilFormat } from './workload.js'

type Create = typeof createClient

const COUNT = 4
const released: Create = releasedLibrary(releasesSince('0.5.0')[0]!).createClient
const createOf060: Create = releasedLibrary(releasesSince('0.6.0')[0]!).createClient
const ROOT = join(import.meta.dirname, '../../../..')
const skip = pythonMissing()

/** Runs Python statements that have a `client` of the checkout at `root`, and returns their output. */
async function python(root: string, url: string, statements: string): Promise<string> {
  const program = `import leasehold\nclient = leasehold.Client(["${url}"], timeout=120)\n${statements}\nclient.close()`
  const env = { ...process.env, PYTHONPATH: join(root, 'python/src') }
  return (await promisify(execFile)('python3', ['-B', '-c', program], { env })).stdout.trim()
}

/** A healthy worker shares the group with one of this version, which then breaks. */
async function breakWorker(t: Test, url: string, createHealthy: Create): Promise<void> {
  const stop = new AbortController()
  const ran = { healthy: new Set<number>(), broken: new Set<number>() }
  let isBroken = false
  const workers = (['healthy', 'broken'] as const).map(async (holder) => {
    await using client = (holder === 'healthy' ? createHealthy : createClient)({
      endpoints: [url],
      holder,
      timeout: HANG_MS,
    })
    await client.partitions('orders', { count: COUNT, ttl: '1h', signal: stop.signal, onError() {} }, (partition) => {
      if (holder === 'broken' && isBroken) throw new Error('wrong password')
      ran[holder].add(partition)
      return 'idle'
    })
  })
  await waitFor('both workers run', () => ran.healthy.size > 0 && ran.broken.size > 0)
  isBroken = true
  ran.healthy.clear()
  await waitFor('the healthy worker runs every partition', () => ran.healthy.size === COUNT)
  stop.abort()
  await t.resolves(Promise.all(workers))
}

t.test('a broken worker leaves its partitions to a worker of 0.5.0', async (t) => {
  await breakWorker(t, (await servingAtMidMonth(t)).url, released)
})

t.test('a caller of 0.5.0 is skipped between the attempts of a job', async (t) => {
  const endpoints = [(await servingAtMidMonth(t)).url]
  await using older = released({ endpoints, timeout: HANG_MS })
  await using client = createClient({ endpoints, timeout: HANG_MS })
  const stop = new AbortController()
  const options = { atLeast: '1h', attempts: 3, signal: stop.signal } as const
  await t.rejects(client.runOnce('job', options, (_lease, signal) => stop.abort() ?? signal.throwIfAborted()))
  t.match(await older.runOnce('job', { atLeast: '1h' }, () => {}), { ran: false })
  t.match(await client.runOnce('job', { ...options, signal: undefined, holder: 'other' }, () => {}), { ran: true })
})

t.test('an attempt whose error no caller throws is a warning', async (t) => {
  await using client = createClient({ endpoints: [(await servingAtMidMonth(t)).url], timeout: HANG_MS })
  const warnings = captureWarnings(t)
  let runs = 0
  await client.runOnce('job', { atLeast: '1h', attempts: 2 }, () =>
    ++runs === 1 ? Promise.reject(new RangeError()) : 0,
  )
  t.match(warnings, [/attempt 1 of 2 of job failed: RangeError/])
})

t.test('before format 7', async (t) => {
  const { url } = await servingAtMidMonth(t, { holdFormat: 6 })
  await breakWorker(t, url, createClient)
  await using client = createClient({ endpoints: [url], timeout: HANG_MS })
  const warnings = captureWarnings(t)
  const options = { atLeast: '1h', expectEvery: '1d' } as const
  await t.rejects(
    client.runOnce('job', options, () => Promise.reject(new Error('failed'))),
    /failed/,
  )
  t.strictSame(await client.runOnce('job', options, () => {}), { ran: false, value: undefined })
  t.match(warnings, [/cannot tell when job is overdue/])
  const repeated = client.runOnce('other', { ...options, attempts: 2, timeout: '2s' }, () => t.fail('it ran'))
  await t.rejects(repeated, { code: 'UPGRADE_PENDING' })
  await client.lead('leader', {}, async () => 'stop')
})

for (const holdFormat of [7, 8]) {
  t.test(`callers of 0.6.0 share the attempts of a job in format ${holdFormat}`, async (t) => {
    const { url } = await servingAtMidMonth(t, { holdFormat })
    await untilFormat(url, holdFormat)
    captureWarnings(t)
    await using older = createOf060({ endpoints: [url], holder: 'older', timeout: HANG_MS })
    await using newer = createClient({ endpoints: [url], holder: 'newer', timeout: HANG_MS })
    const options = { atLeast: '1h', attempts: 3, ttl: '1h' } as const
    for (const [name, first, second] of [
      ['older', newer, older],
      ['newer', older, newer],
    ] as const) {
      // The first caller leaves after its failed attempt, so the second one must make the next.
      const stop = new AbortController()
      const delay = first === newer && holdFormat === 8 ? { retryDelay: '200ms' as const } : {}
      const fail = (_lease: unknown, signal: AbortSignal) => stop.abort() ?? signal.throwIfAborted()
      await t.rejects(first.runOnce(name, { ...options, ...delay, signal: stop.signal }, fail))
      t.match(await second.runOnce(name, options, () => 'done'), { ran: true, value: 'done' })
      t.match(await first.runOnce(name, options, () => t.fail('it ran after a success')), { ran: false })
      const runs = [
        { holder: name, attempt: 2, result: 'succeeded' },
        { attempt: 1, result: 'failed' },
      ]
      t.match(await request(url, 'GET', jobPath(name)), { status: 'ok', runs: holdFormat === 8 ? runs : [] })
    }

    // This window has overrun, so its replies have a field that 0.6.0 does not know.
    const work = new Work(url)
    const token = await work.start('slow', { ...attempts(3), atLeastMs: 0 })
    const isOverrun = (error: Error) => error.message.includes('"overran":true')
    const probe = () => request(url, 'PUT', '/v1/leases/slow', { holder: 'probe', ...attempts(3) })
    await waitFor('the window has overrun', () => probe().catch(isOverrun))
    const waiting = older.runOnce('slow', options, () => t.fail('it ran beside another caller'))
    // A session's requests are applied in order.
    await older.withLease('barrier', {}, () => {})
    await work.send('slow', 'release', { token, ...SUCCESS })
    t.match(await waiting, { ran: false })
  })
}

t.test('a Python caller of 0.6.0 continues a window that has a retry delay', { skip }, async (t) => {
  const { url } = await servingAtMidMonth(t)
  await untilFormat(url, 8)
  const root = scratch(t)
  execFileSync('tar', ['-xzf', releasedFile(7, 'python.tar.gz'), '-C', root])
  await new Work(url).run('job', { ...attempts(3), retryDelayMs: 2_000 }, FAILURE)
  const call = 'client.run_once("job", lambda lease: None, at_least=3600, ttl=3600, attempts=3)'
  t.equal(await python(root, url, `print(${call}.ran, ${call}.ran)`), 'True False')
  t.match(await request(url, 'GET', jobPath('job')), { runs: [{ attempt: 2, result: 'succeeded' }, { attempt: 1 }] })
})

t.test('before format 8', async (t) => {
  const { url } = await servingAtMidMonth(t, { holdFormat: 7 })
  await untilFormat(url, 7)
  const run = (name: string, ...rest: string[]) => leasehold(['run', name, '--url', url, '--ttl', '1h', ...rest])

  t.match(await run('daemon', '--', 'sh', '-c', 'exit 3'), { code: 3, err: /^$/ })
  const recorded = { status: 'failing', lastError: { error: 'exit 3' }, runs: [] }
  t.match(await request(url, 'GET', jobPath('daemon')), recorded, 'a daemon is recorded as a plain job')

  const message = /cannot run job with a retry delay: .*--hold-format on n1/
  await using client = createClient({ endpoints: [url], timeout: HANG_MS })
  const options = { atLeast: '1h', attempts: 2, retryDelay: '1m' } as const
  const delayed = client.runOnce('job', options, () => t.fail('it ran'))
  await t.rejects(delayed, { code: 'UPGRADE_PENDING', message })
  const flags = ['--at-least', '1h', '--attempts', '2', '--retry-delay', '1m']
  t.match(await run('job', ...flags, '--', 'echo', 'it ran'), { code: 75, out: /^$/, err: message })
  await t.test('in Python', { skip }, async (t) => {
    const call = 'client.run_once("job", print, at_least=3600, attempts=2, retry_delay=60)'
    const out = await python(ROOT, url, `try: ${call}\nexcept leasehold.LeaseholdError as e: print(e.code, e)`)
    t.match([out, out], [/^UPGRADE_PENDING /, message])
  })
})
