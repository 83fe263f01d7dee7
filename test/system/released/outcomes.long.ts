/** Failing work beside workers of 0.5.0, and on a cluster that keeps no outcome records yet. */
import { createClient } from '@leasehold/client'
import t, { type Test } from '#tap'
import { captureWarnings } from '../../client/support/assertions.js'
import { HANG_MS, waitFor } from '../../support/until.js'
import { releasedLibrary } from './clients.js'
import { servingAtMidMonth } from './clock.js'
import { releasesSince } from './releases.js'

type Create = typeof createClient

const COUNT = 4
const released: Create = releasedLibrary(releasesSince('0.5.0')[0]!).createClient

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
