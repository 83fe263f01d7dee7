/** The usage report fails instead of omitting a window, through the Node.js client and over HTTP. */
import { createTestCluster } from '@leasehold/client/testing'
import t, { type Test } from '#tap'
import { MemberHttp } from './member-http.js'

const START = new Date('2031-01-15T12:00:00Z')
const AFTER_JANUARY = new Date('2031-02-01T00:00:00.001Z')
const DROPPED = { code: 'USAGE_DROPPED', retryable: false, message: /before 2031-02-01T00:00:00.001Z/ }

/** Two keys have usage in January, and it is February 20. */
async function start(t: Test, allowances: `${number}/${'month' | 'day'}`[] = ['1000/month']) {
  const cluster = await createTestCluster({ startAt: START })
  t.teardown(() => cluster.close())
  const client = cluster.client()
  await cluster.until(client.setQuota('api', { perKey: true, allowances }))
  for (const key of ['a', 'b']) await cluster.until(client.admit('api', key, 100))
  await cluster.advanceTo(new Date('2031-02-20'))
  const list = (options: Parameters<typeof client.listUsage>[1]) => cluster.until(client.listUsage('api', options))
  return { cluster, client, list }
}

t.test('completeSince is the earliest date that succeeds, also for one key and on a later page', async (t) => {
  const { cluster, client, list } = await start(t)
  await cluster.until(client.admit('api', 'a', 7))
  const { next } = await list({ endedSince: START, limit: 1 })
  await cluster.advanceTo(new Date('2031-03-02'))
  t.same((await list({ endedSince: START }).catch((error) => error)).completeSince, AFTER_JANUARY)
  await t.rejects(list({ endedSince: START, after: next! }), DROPPED)
  await t.rejects(list({ endedSince: START, key: 'b' }), DROPPED)
  await t.rejects(list({ endedSince: AFTER_JANUARY.getTime() - 1 }), DROPPED)
  for (const options of [{ endedSince: AFTER_JANUARY }, { window: 'previous' }] as const)
    t.match((await list(options)).usage, [{ key: 'a', billable: 7 }])
})

t.test('dropped days do not fail a report of months', async (t) => {
  const { cluster, list } = await start(t, ['1000/month', '500/day'])
  t.equal((await list({ endedSince: START, per: 'month' })).usage.length, 2)
  const http = new MemberHttp(cluster)
  const response = await http.inject('GET', `/v1/quotas/api/keys?endedSince=${START.toISOString()}`)
  await http.close()
  t.match(response.json(), {
    status: 410,
    code: 'USAGE_DROPPED',
    completeSince: '2031-01-16T00:00:00.001Z',
    detail: /usage in days .* or list only a longer period$/,
  })
})

t.test('a deleted quota is not found only if none of the usage that was asked for is lost', async (t) => {
  const { cluster, client, list } = await start(t)
  await cluster.until(client.deleteQuota('api'))
  await cluster.advanceTo(new Date('2032-01-01'))
  await t.rejects(list({ endedSince: START }), DROPPED)
  await t.rejects(list({ endedSince: AFTER_JANUARY }), { code: 'QUOTA_NOT_FOUND' })
  await cluster.until(client.deleteQuota('api', { keepUsage: false }))
  await t.rejects(list({ endedSince: START }), { code: 'QUOTA_NOT_FOUND' })
})

t.test('a report of ended windows fails if their period is neither counted nor kept', async (t) => {
  const { cluster, client, list } = await start(t)
  const uncounted = (message: RegExp) => ({ code: 'INVALID_ARGUMENT', message })
  for (const windows of [{ endedSince: START }, { window: 'previous' }] as const)
    await t.rejects(
      list({ ...windows, per: 'day' }),
      uncounted(/no allowance per day, .* usage per month, or add an allowance, which counts only later takes/),
    )
  const months = { endedSince: AFTER_JANUARY, per: 'month' } as const
  t.same((await list(months)).usage, [], 'a counted period can be empty')
  await cluster.until(client.admit('api', 'a', 7))
  await cluster.until(client.updateQuota('api', { rates: '1/s', removeAllowances: ['month'] }))
  t.same((await list(months)).usage, [], 'and so can a removed one, whose last window is yet to be billed')
  await cluster.advanceTo(new Date('2031-03-02'))
  t.match((await list(months)).usage, [{ key: 'a', billable: 7 }])
  await cluster.advanceTo(new Date('2031-06-01'))
  await t.rejects(list({ ...months, endedSince: new Date('2031-04-01') }), uncounted(/per month, .*: add an allowance/))
})

t.test('a report of a deleted quota fails if it kept only other periods', async (t) => {
  const { cluster, client, list } = await start(t)
  await cluster.until(client.deleteQuota('api'))
  await t.rejects(list({ endedSince: START, per: 'day' }), { message: /no allowance per day, .* usage per month$/ })
  t.same((await list({ endedSince: AFTER_JANUARY, per: 'month' })).usage, [])
})

t.test('the completeSince of a deleted quota succeeds, although no window of that period is left', async (t) => {
  const { cluster, client, list } = await start(t, ['1000/month', '500/day'])
  await cluster.until(client.deleteQuota('api'))
  const { completeSince } = await list({ endedSince: START, per: 'day' }).catch((error) => error)
  t.same((await list({ endedSince: completeSince, per: 'day' })).usage, [])
})
