/** Subscriptions and billable tokens, through the client. */
import { claim, failure } from '../support/assertions.js'

const SPEC = { perKey: true, allowances: ['10/month'], plans: { pro: { allowances: ['100/month'] } } } as const

claim('no denial outlives a subscription, and a repeat adds no tokens', async (t, cluster) => {
  const client = cluster.client()
  const take = (timeout: number) => client.quota('q').take(1, { key: 'k', timeout })
  const subscribe = () => cluster.until(client.subscribe('q', 'k', { plan: 'pro', idempotencyKey: 'payment-1' }))
  await cluster.until(client.setQuota('q', SPEC))
  await cluster.advanceTo(new Date('2026-01-20T12:00Z'))
  await cluster.until(client.admit('q', 'k', 10))
  const waiting = take(Number.POSITIVE_INFINITY)
  t.equal((await cluster.until(failure(take(1_000)))).code, 'QUOTA_EXCEEDED')
  const first = await subscribe()
  t.match(first, { plan: 'pro', anchor: 20, endMs: Date.parse('2026-02-20'), replayed: false })
  await cluster.until(Promise.all([take(1_000), waiting]), 1_000)
  t.same(await subscribe(), { ...first, replayed: true })
  t.match(await cluster.until(client.getKey('q', 'k')), { remaining: 98, usage: [{ startMs: first.startMs }] })
  t.match((await cluster.until(client.listUsage('q', { endedSince: 0 }))).usage, [{ plan: null, billable: 10 }])
})

claim('subscribe() requires a plan, and rejects every unknown option', async (t, cluster) => {
  for (const [options, message] of [
    [undefined, /needs a plan/],
    ['pro', /needs a plan/],
    [{ plan: 7 }, /^plan must be/],
    [{ plan: 'pro', anchor: 5 }, /no option anchor/],
    [{ plan: 'pro', idempotencyKey: '' }, /^idempotencyKey must/],
  ] as const)
    t.match(await failure(cluster.client().subscribe('q', 'k', options as never)), {
      code: 'INVALID_ARGUMENT',
      message,
    })
})

claim('billable includes what a reset cleared, and no open estimate', async (t, cluster) => {
  const client = cluster.client()
  await cluster.until(client.setQuota('q', SPEC))
  await cluster.until(Promise.all([client.admit('q', 'k', 1), client.quota('q').reserve(2, { key: 'k' })]))
  await cluster.until(client.resetKey('q', 'k'))
  await cluster.until(client.admit('q', 'k', 4, { plan: 'pro' }))
  await cluster.until(client.quota('q').reserve(8, { key: 'k', plan: 'pro' }))
  for (const { usage } of await cluster.until(Promise.all([client.listUsage('q'), client.getKey('q', 'k')])))
    t.match(usage, [{ billable: 5, plans: [{ billable: 1 }, { billable: 4 }] }])
})
