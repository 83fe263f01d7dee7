/** Usage as a record, through the client: estimates, resets, plans, and what a delete keeps. */
import type { Client } from '@leasehold/client'
import type { TestCluster } from '@leasehold/client/testing'
import { decodeRequest, OK, OP, OPERATIONS, TAKEN } from '@leasehold/protocol'
import t from '#tap'
import { claim, failure } from '../support/assertions.js'
import { FakeWorld } from '../support/fake.js'

const SPEC = { perKey: true, allowances: ['100/month'], plans: { pro: { allowances: ['1000/month'] } } } as const
const FEBRUARY = new Date('2026-02-01')

async function setUp(cluster: TestCluster) {
  const client = cluster.client()
  await cluster.until(client.setQuota('q', SPEC))
  /** For each plan of the key: used, reserved, cleared and clearedReserved. */
  const amounts = async (window: 'current' | 'previous' = 'current') => {
    const { usage } = await cluster.until(client.listUsage('q', { key: 'k', window }))
    const plans = usage.flatMap((row) => row.plans)
    return Object.fromEntries(
      plans.map((one) => [one.plan ?? 'own', [one.used, one.reserved, one.cleared, one.clearedReserved]]),
    )
  }
  const reserve = (tokens: number, by: Client = client) => cluster.until(by.quota('q').reserve(tokens, { key: 'k' }))
  return { client, amounts, reserve }
}

claim('the estimate of a caller that crashed is reserved until it expires', async (t, cluster) => {
  const { client, amounts, reserve } = await setUp(cluster)
  const machine = cluster.machine()
  await reserve(50, cluster.client({ machine }))
  machine.kill()
  const [exact, less, more] = [await reserve(5), await reserve(10), await reserve(10)]
  await cluster.until(client.admit('q', 'k', 1))
  t.strictSame(await amounts(), { own: [76, 75, 0, 0] })
  await cluster.until(Promise.all([exact.settle(5), less.settle(0), more.settle(14), more.settle(14)]))
  t.strictSame(await amounts(), { own: [70, 50, 0, 0] })
  await cluster.advanceTo(FEBRUARY)
  t.strictSame([await amounts('previous'), await amounts()], [{ own: [20, 0, 0, 0] }, {}])
})

claim('a settle after a reset corrects what was cleared, not newer usage', async (t, cluster) => {
  const { client, amounts, reserve } = await setUp(cluster)
  const before = await reserve(60)
  t.equal((await cluster.until(client.resetKey('q', 'k'))).remaining, 100)
  const after = await reserve(30)
  t.strictSame(await amounts(), { own: [30, 30, 60, 60] })
  await cluster.until(before.settle(7))
  t.strictSame(await amounts(), { own: [30, 30, 7, 0] })
  await cluster.until(after.settle(2))
  t.strictSame(await amounts(), { own: [2, 0, 7, 0] })
})

claim('a settle after a change of plan is billed under the plan of its reservation', async (t, cluster) => {
  const { client, amounts, reserve } = await setUp(cluster)
  const free = await reserve(60)
  await cluster.until(client.setKeyPlan('q', 'k', 'pro'))
  const pro = await reserve(500)
  await cluster.until(free.settle(7))
  await cluster.advanceTo(FEBRUARY)
  await cluster.until(client.setKeyPlan('q', 'k', null))
  await cluster.until(pro.settle(600))
  t.strictSame(await amounts('previous'), { own: [7, 0, 0, 0], pro: [600, 0, 0, 0] })
})

claim('a delete keeps usage and plans, and accepts settles, unless keepUsage is false', async (t, cluster) => {
  const { client, amounts, reserve } = await setUp(cluster)
  await cluster.until(client.setKeyPlan('q', 'k', 'pro'))
  const reservation = await reserve(500)
  t.equal(await cluster.until(client.deleteQuota('q')), true)
  t.equal(await cluster.until(client.getQuota('q')), null)
  await cluster.until(reservation.settle(300))
  t.strictSame(await amounts(), { pro: [300, 0, 0, 0] })
  await cluster.until(client.setQuota('q', SPEC))
  t.equal((await cluster.until(client.getKey('q', 'k'))).remaining, 700)
  const deleted = []
  for (const keepUsage of [true, true, false, false])
    deleted.push(await cluster.until(client.deleteQuota('q', { keepUsage })))
  t.strictSame(deleted, [true, false, true, false])
  t.equal((await cluster.until(failure(client.listUsage('q')))).code, 'QUOTA_NOT_FOUND')
  await cluster.until(client.setQuota('q', SPEC))
  t.equal((await cluster.until(client.getKey('q', 'k'))).remaining, 100)
})

claim('a quota that becomes shared can be listed only if its keys have records', async (t, cluster) => {
  const { client, amounts, reserve } = await setUp(cluster)
  const shared = { perKey: false, bandwidths: ['1/s'], allowances: [], plans: {} } as const
  const makeShared = () => cluster.until(client.setQuota('q', shared))
  await makeShared()
  t.match(await failure(amounts()), { code: 'INVALID_ARGUMENT', message: /not a per-key quota/ })
  await cluster.until(client.setQuota('q', { ...SPEC, rates: [] }))
  await reserve(5)
  await makeShared()
  t.strictSame(await amounts(), { own: [5, 5, 0, 0] })
})

claim('a set makes a per-key quota shared only if it states that', async (t, cluster) => {
  const client = cluster.client()
  await cluster.until(client.setQuota('q', { rates: '5/m', perKey: true }))
  t.match(await failure(cluster.until(client.setQuota('q', { rates: '5/m' }))), { code: 'QUOTA_CONFLICT' })
  await cluster.until(client.setQuota('q', { rates: '5/m', perKey: false }))
  t.match(await cluster.until(client.getQuota('q')), { perKey: false })
})

claim('a report that lacks a dropped window fails, with the date from which it is complete', async (t, cluster) => {
  const { client } = await setUp(cluster)
  for (const date of ['2026-01-15', '2026-02-15']) {
    await cluster.advanceTo(new Date(date))
    await cluster.until(client.admit('q', 'k', 7))
  }
  await cluster.advanceTo(new Date('2026-03-10'))
  await cluster.advance(60_000)
  const error = await failure(cluster.until(client.listUsage('q', { endedSince: FEBRUARY })))
  t.match(error, { code: 'USAGE_DROPPED', retryable: false, completeSince: Date })
  const { usage } = await cluster.until(client.listUsage('q', { endedSince: error.completeSince }))
  t.match(usage, [{ startMs: FEBRUARY.getTime(), billable: 7 }])
})

claim('only limits a reset to the rates, or to one period', async (t, cluster) => {
  const client = cluster.client()
  await cluster.until(client.setQuota('q', { perKey: true, bandwidths: ['10/h'], allowances: ['20/day', '30/month'] }))
  for (const [only, expected] of [
    ['rates', [10, 16, 26]],
    ['day', [6, 20, 26]],
    ['month', [6, 16, 30]],
    [undefined, [10, 20, 30]],
  ] as const) {
    await cluster.until(client.admit('q', `${only}`, 4))
    await cluster.until(client.resetKey('q', `${only}`, { only }))
    const { limits } = await cluster.until(client.getKey('q', `${only}`))
    t.strictSame(
      limits!.map(({ remaining }) => remaining),
      expected,
      `${only}`,
    )
  }
  t.equal((await cluster.until(failure(client.resetKey('q', 'k', { only: 'week' })))).code, 'INVALID_ARGUMENT')
})

claim('endedSince lists a month that a short one has followed, and key selects one key', async (t, cluster) => {
  const { client } = await setUp(cluster)
  await cluster.until(Promise.all([client.admit('q', 'a', 1), client.admit('q', 'k', 2)]))
  await cluster.until(client.setKeyAnchor('q', 'k', 3))
  await cluster.advanceTo(FEBRUARY)
  await cluster.until(client.admit('q', 'k', 3))
  await cluster.advanceTo(new Date('2026-02-04'))
  await cluster.until(client.admit('q', 'k', 4))
  const list = async (endedSince: Date | number, key?: string) =>
    (await cluster.until(client.listUsage('q', { endedSince, key }))).usage.map((one) => one.key + one.used).sort()
  t.strictSame(await list(FEBRUARY), ['a1', 'k2', 'k3'])
  t.strictSame(await list(FEBRUARY.getTime() + 1), ['k3'])
  t.strictSame([await list(FEBRUARY, 'a'), await list(FEBRUARY, 'b')], [['a1'], []])
})

claim('getKey shows usage under any plan, also if none is left', async (t, cluster) => {
  const { client } = await setUp(cluster)
  await cluster.until(client.quota('q').reserve(400, { key: 'k', plan: 'pro' }))
  const { remaining, usage } = await cluster.until(client.getKey('q', 'k'))
  t.equal(remaining, 0)
  t.has(usage, [{ per: 'month', used: 400, reserved: 400, plans: [{ plan: 'pro', used: 400 }] }])
  t.has((await cluster.until(client.getKey('q', 'new'))).usage, [{ key: 'new', used: 0 }])
  await cluster.until(client.setQuota('rate', { perKey: true, bandwidths: ['1/s'] }))
  t.notOk('usage' in (await cluster.until(client.getKey('rate', 'k'))))
})

claim('listAssignments pages through plans and anchors', async (t, cluster) => {
  const { client } = await setUp(cluster)
  const empty = await cluster.until(client.listAssignments('q'))
  for (const key of ['c', 'a']) await cluster.until(client.setKeyPlan('q', key, 'pro'))
  for (const key of ['c', 'b']) await cluster.until(client.setKeyAnchor('q', key, 9))
  const first = await cluster.until(client.listAssignments('q', { limit: 2 }))
  const last = await cluster.until(client.listAssignments('q', { after: first.next! }))
  t.strictSame(
    [empty, first, last].map(({ assignments }) =>
      assignments.map(({ key, plan, anchor }) => `${key} ${plan} ${anchor}`),
    ),
    [[], ['a pro null', 'b null 9'], ['c pro 9']],
  )
  t.strictSame([last.next, empty.plansLeft - last.plansLeft, empty.anchorsLeft - last.anchorsLeft], [null, 2, 2])
  t.equal((await cluster.until(failure(client.listAssignments('other')))).code, 'QUOTA_NOT_FOUND')
})

claim('a month that several anchors end on February 28 is the previous one until each renews', async (t, cluster) => {
  const { client } = await setUp(cluster)
  const anchors = [28, 29, 30, 31]
  for (const anchor of anchors) {
    await cluster.until(client.admit('q', `${anchor}`))
    await cluster.until(client.setKeyAnchor('q', `${anchor}`, anchor))
  }
  await cluster.advanceTo(FEBRUARY)
  for (const anchor of anchors) await cluster.until(client.admit('q', `${anchor}`, anchor))
  for (const day of [27, ...anchors]) {
    await cluster.advanceTo(new Date(`2026-03-${day}T12:00Z`))
    const { usage } = await cluster.until(client.listUsage('q', { window: 'previous' }))
    t.strictSame(
      usage.map(({ used }) => used),
      anchors.filter((anchor) => anchor > day),
      `March ${day}`,
    )
  }
})

claim('a wrong option is rejected, and clears nothing', async (t, cluster) => {
  const { client, amounts } = await setUp(cluster)
  await cluster.until(client.admit('q', 'k', 3))
  for (const [call, message] of [
    [() => client.deleteQuota('q', true as never), /such as \{ keepUsage: true \}/],
    [() => client.deleteQuota('q', { keepUsage: 'yes' as never }), /keepUsage must be true or false, not 'yes'/],
    [() => client.deleteQuota('q', { keepusage: true } as never), /keepusage/],
    [() => client.resetKey('q', 'k', 'rates' as never), /such as \{ only: 'rates' \}/],
    [() => client.resetKey('q', 'k', { only: 'rate' as never }), /only/],
    [() => client.resetKey('q', 'k', { only: null as never }), /only/],
    [() => client.listUsage('q', { endedSince: new Date('never') }), /endedSince/],
    [() => client.listUsage('q', { endedSince: '2026-01-01' as never }), /endedSince/],
    [() => client.listUsage('q', { endedSince: 0, window: 'previous' }), /window cannot be combined/],
    [() => client.listUsage('q', { key: 'k', after: 'a' }), /after cannot be combined/],
    [() => client.listAssignments('q', { limit: 0 }), /limit/],
  ] as const)
    t.match(await cluster.until(failure(call())), { code: 'INVALID_ARGUMENT', message }, String(message))
  t.strictSame(await amounts(), { own: [3, 0, 0, 0] })
})

for (const plan of [undefined, null as never])
  claim(`background refunds and settles close their estimates, with plan: ${plan}`, async (t, cluster) => {
    const { client, amounts } = await setUp(cluster)
    const quota = client.quota('q')
    const reservation = await cluster.until(quota.reserve(20, { key: 'k', plan }))
    await failure(reservation.settle(4, { signal: AbortSignal.abort() }))
    cluster.network.latencyMs = () => 10
    const late = [quota.reserve(30, { key: 'k', plan, timeout: 15 }), client.admit('q', 'k', 9, { plan, timeout: 15 })]
    for (const error of await cluster.until(Promise.all(late.map(failure)))) t.equal(error.executed, 'unknown')
    await cluster.advance(1_000)
    t.strictSame(await amounts(), { own: [4, 0, 0, 0] })
  })

t.test('the settle of a reservation that failed open outlasts an outage, and charges the whole cost', async (t) => {
  const world = new FakeWorld()
  const client = world.client()
  const until = <T>(promise: Promise<T>) => world.time.until(promise, 60_000)
  const taken = { taken: 5, remaining: 5, limit: 10, resetMs: 1_000, nextMs: 0 }
  world.answer = () => [OK, ...TAKEN.encode({ ...taken, how: 'key', takenAtMs: 7 })]
  await until(client.admit('q', 'k', 5))
  world.answer = (request) => {
    if (request.op === OP.cancel) return world.obliging(request)
    return request.op === OP.take ? [OK, ...TAKEN.encode({ ...taken, how: 'unavailable' })] : [OK, 2, 10, 0]
  }
  const reservation = await until(client.quota('q').reserve(5, { key: 'k' }))
  world.listening = false
  world.network.cut()
  await until(failure(reservation.settle(3, { timeout: '1s' })))
  world.listening = true
  await world.time.advance(20_000)
  const settles = world.got(OP.keyChange).map(({ fields }) => decodeRequest(OPERATIONS.keyChange, fields))
  t.strictSame(
    settles.map(({ tokens, takenAtMs, estimate }) => [tokens, takenAtMs, estimate]),
    [[3, undefined, undefined]],
  )
  await until(client.close())
})
