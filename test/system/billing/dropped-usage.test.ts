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

t.test('a report of ended windows fails if their period is not counted, unless some are kept', async (t) => {
  const { cluster, client, list } = await start(t)
  await t.rejects(list({ endedSince: START, per: 'day' }), {
    code: 'INVALID_ARGUMENT',
    message: /no allowance per day/,
  })
  t.same((await list({ endedSince: AFTER_JANUARY, per: 'month' })).usage, [], 'a counted period can be empty')
  await cluster.until(client.updateQuota('api', { rates: '1/s', removeAllowances: ['month'] }))
  t.equal((await list({ endedSince: START, per: 'month' })).usage.length, 2)
  await t.rejects(list({ endedSince: AFTER_JANUARY, per: 'month' }), { message: /no allowance per month/ })
})
