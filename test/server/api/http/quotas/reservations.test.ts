/** Reservations with a TTL and pending plans over HTTP, on members whose clocks start on January 1, 2026. */
import t from '#tap'
import { startCluster } from '../../../replica/support/cluster.js'
import { perDay, perMonth, quotasOf } from './fixture.js'

const FEBRUARY_MS = Date.UTC(2026, 1, 1)

const cluster = await startCluster(3)
const start = await quotasOf(cluster)

t.test('the expiry refunds the allowance, and only a settle adjusts the rates', async (t) => {
  const { reserve, settle, left } = await start({ ...perDay(100), ...perMonth(10) })
  const [early, late] = [await reserve(4), await reserve(4)]
  t.match(early, { status: 200, reservation: { tokens: 4, counted: true }, takenAtMs: undefined, estimate: undefined })
  t.match([await settle(early, 1), await settle(early, 3)], [{ replayed: false }, { replayed: true }])
  t.same(await left(), [95, 5])
  await cluster.advance(5_500)
  t.same(await left(), [95, 9])
  t.match([await settle(late, 12), await settle(late, 12)], [{ replayed: false }, { replayed: true }])
  t.same(await left(), [87, 0])
})

t.test('a denial names the time at which enough reservations have expired', async (t) => {
  const { api, reserve } = await start(perMonth(10))
  await api('POST', '/take', { key: 'k', cost: 2 })
  await reserve(4, 20_000)
  await reserve(4, 10_000)
  const retryMs = async (cost: number) => (await api('POST', '/take', { key: 'k', cost })).retryAfterMs
  const [one, both, never] = [await retryMs(4), await retryMs(5), await retryMs(9)]
  t.ok(one > 9_000 && one < 12_000 && both > 19_000 && both < 23_000, `${one} and ${both} ms`)
  t.ok(never > 86_400_000, 'the others wait for the next month')
  await cluster.advance(one)
  t.equal((await api('POST', '/take', { key: 'k', cost: 4 })).status, 200)
  t.equal((await api('POST', '/take', { key: 'k', cost: 4, waitMs: 30_000 })).status, 200, 'a take can wait for it')
})

t.test('a reservation outlasts its leader, and then expires', async (t) => {
  const other = await startCluster(3)
  const { reserve, left } = await (await quotasOf(other))({ ...perDay(100), ...perMonth(10) })
  await reserve(4, 20_000)
  await other.leader.stop()
  await other.advance(10_000)
  t.equal((await left())[1], 6)
  await other.advance(15_000)
  t.equal((await left())[1], 10)
})

t.test('a retry with the same Idempotency-Key gets the same reservation', async (t) => {
  const { api, left } = await start({ ...perMonth(10), plans: { pro: perMonth(20) } })
  const send = () =>
    api('POST', '/take', { key: 'k', cost: 30, upTo: true, plan: 'pro', ttlMs: 5_000 }, { 'idempotency-key': 'a' })
  const first = await send()
  t.equal(first.reservation.tokens, 20)
  t.strictSame([(await send()).reservation, await left()], [first.reservation, [0]])
})

t.test('a retry that is overtaken by the settle of an earlier attempt takes nothing', async (t) => {
  for (const actual of [0, 1, 4, 6]) {
    const { name, api, settle, left } = await start({ ...perDay(100), ...perMonth(10) })
    const take = { key: 'k', cost: 4, defaultTtl: true }
    const send = (attempt: number) =>
      api('POST', '/take', take, { 'idempotency-key': 'a', 'leasehold-attempt': attempt })
    await settle(await send(1), actual)
    t.match(await send(2), actual === 0 ? { code: 'STALE', detail: /settled/ } : { status: 200 })
    t.same(await left(), [100 - actual, 10 - actual])

    const items = [{ quota: name, key: 'k', cost: 4 }]
    const takes = [{ idempotencyKey: 'a', items, defaultTtl: true, ageMs: 0 }]
    const { results } = await api('POST', '/v1/quotas/cancel', { takes })
    t.match(results, [{ outcome: actual === 0 ? 'notCharged' : 'failed' }], 'a cancel still ends')
  }
})

t.test('a take that no allowance counts is settled in the same way, under its plan', async (t) => {
  const rates = await start({ ...perDay(5), plans: { pro: perDay(100) } })
  const reserved = await rates.reserve(40, 1_000, { plan: 'pro' })
  t.match(reserved.reservation, { tokens: 40, counted: false })
  t.match(await rates.settle(reserved, 10), { remaining: 90, limit: 100 })
  t.match(await rates.settle(reserved, 10), { remaining: 90, replayed: true })
  const shadow = await start({ ...perDay(5), shadow: true })
  await shadow.reserve(5)
  t.match((await shadow.reserve(5)).reservation, { tokens: 0, counted: false })
})

t.test('mistakes are rejected, and change nothing', async (t) => {
  const { api, reserve, settle, left } = await start(perMonth(10))
  const reserved = await reserve(4, 7 * 86_400_000)
  const { id } = reserved.reservation
  const mistakes = [
    () => reserve(1, 999),
    () => reserve(1, 7 * 86_400_000 + 1),
    () => reserve(1, 1_000, { peek: true }),
    () => reserve(1, 1_000, { key: null }),
    () => settle(reserved, 0, 'other'),
    () => settle({ reservation: { id: id.slice(0, -4) } }, 0),
    () => api('POST', '/reservations/settle', { key: 'k', actual: 0 }),
    () => api('POST', '/settle', { key: 'k', reserved: 4, actual: 0, reservation: id }),
  ]
  for (const mistake of mistakes) t.match(await mistake(), { status: 400, code: 'INVALID_ARGUMENT' }, String(mistake))
  t.same(await left(), [6])
})

t.test('beyond the usage budget, only subscribers can reserve, until the reserve is full', async (t) => {
  const { api, reserve, settle } = await (await quotasOf(await startCluster(1, 1, { usageBytesMax: 100 })))(
    perMonth(1e6),
  )
  await api('POST', '/take', { key: 'k' })
  t.match(await reserve(1), { code: 'LIMIT_REACHED', detail: /reservations with a TTL/ })
  await api('PUT', '/keys/k/anchor', { anchor: 1 })
  const first = await reserve(1, 600_000)
  let [last, count] = [first, 1]
  for (; last.status === 200 && count < 2_000; count++) last = await reserve(1, 600_000)
  t.match([count > 1_000, last], [true, { code: 'LIMIT_REACHED', detail: /and the reserve/ }])
  t.match(
    [await api('POST', '/take', { key: 'k' }), await settle(first, 1), await reserve(1)],
    Array(3).fill({ status: 200 }),
  )
})

t.test('a pending plan is shown, and replaces rates and allowances at the renewal', async (t) => {
  const own = await startCluster(3)
  const spec = { ...perDay(5), ...perMonth(10), plans: { pro: { ...perDay(500), ...perMonth(100) } } }
  const { api, left } = await (await quotasOf(own))(spec)
  await api('PUT', '/keys/k', { plan: 'pro' })
  const pendingPlan = { plan: null, atMs: FEBRUARY_MS }
  const canceled = { key: 'k', plan: 'pro', pendingPlan }
  t.has(await api('DELETE', '/keys/k?atRenewal=true'), { ...canceled, replayed: false })
  t.has(await api('GET', '/keys/k'), canceled)
  await api('PUT', '/keys/new', { plan: 'pro', atRenewal: true })
  t.strictSame((await api('GET', '/assignments')).assignments[0], { ...canceled, anchor: null })
  t.strictSame((await api('GET', '/usage')).plans, [{ plan: 'pro', assignedKeys: 1, pendingKeys: 1 }])
  t.same(await left(), [500, 100])
  for (const { clock } of own.members) clock.shiftWall(FEBRUARY_MS - clock.wallMs())
  await own.advance(2_500)
  t.match(await api('GET', '/keys/k'), { plan: null, pendingPlan: undefined })
  t.same(await left(), [5, 10])
  const stored = () => own.members.map(({ replica }) => replica.state.keyPlan('q1', 'k'))
  t.same(stored(), ['pro', 'pro', 'pro'], 'for takes that are on their way')
  await own.advance(61_000)
  t.same(stored(), [null, null, null])
})

t.test("with only daily allowances, the renewal is the key's anchor day if it has one", async (t) => {
  const daily = { allowances: [{ tokens: 9, per: 'day' }] }
  const { api } = await start({ ...daily, plans: { pro: daily } })
  await api('PUT', '/keys/anchored/anchor', { anchor: 25 })
  const renewal = async (key: string) =>
    (await api('PUT', `/keys/${key}`, { plan: 'pro', atRenewal: true })).pendingPlan.atMs
  t.same([await renewal('anchored'), await renewal('k')], [Date.UTC(2026, 0, 25), Date.UTC(2026, 0, 2)])
  t.match((await api('GET', '/keys/anchored')).usage, { length: 1, 0: { per: 'day' } })
})

t.test('a customer who returns just after the renewal gets the plan, by either route', async (t) => {
  const own = await startCluster(3)
  const { api } = await (await quotasOf(own))({ ...perMonth(10), plans: { pro: perMonth(100) } })
  for (const key of ['a', 'b']) {
    await api('PUT', `/keys/${key}`, { plan: 'pro' })
    await api('DELETE', `/keys/${key}?atRenewal=true`)
  }
  for (const { clock } of own.members) clock.shiftWall(FEBRUARY_MS - clock.wallMs())
  await own.advance(2_500)
  await api('PUT', '/keys/a', { plan: 'pro' })
  await api('POST', '/assignments', { changes: [{ key: 'b', plan: 'pro' }] })
  await own.advance(61_000)
  t.strictSame(
    (await api('GET', '/assignments')).assignments,
    ['a', 'b'].map((key) => ({ key, plan: 'pro', anchor: null })),
  )
})

t.test("the leader's wrong clock applies no pending plan", async (t) => {
  const own = await startCluster(3)
  const { api } = await (await quotasOf(own))({ ...perMonth(10), plans: { pro: perMonth(100) } })
  await api('PUT', '/keys/k', { plan: 'pro' })
  await api('DELETE', '/keys/k?atRenewal=true')
  own.leader.clock.shiftWall(90 * 86_400_000)
  await own.advance(5_000)
  await api('PUT', '/keys/k', { plan: 'pro' })
  t.match(await api('GET', '/keys/k'), { plan: 'pro', pendingPlan: { atMs: FEBRUARY_MS } })
})

t.test('a change at renewal that cannot be made never applies now', async (t) => {
  const plans = { pro: { ...perDay(9), allowances: [] } }
  const [{ api }, rates] = [await start({ ...perMonth(10), plans }), await start({ ...perDay(5), plans })]
  for (const one of [api, rates.api]) await one('PUT', '/keys/k', { plan: 'pro' })
  t.match(await api('DELETE', '/keys/k', { atRenewal: true }), { status: 400, detail: /\?atRenewal=true/ })
  t.match(await api('DELETE', '/keys/k?atrenewal=true'), { status: 400 })
  t.match(await api('PUT', '/keys/k', { plan: 'gold', atRenewal: true }), { code: 'QUOTA_CONFLICT' })
  t.match(await api('DELETE', 'x/keys/k?atRenewal=true'), { code: 'QUOTA_NOT_FOUND' })
  t.match(await rates.api('DELETE', '/keys/k?atRenewal=true'), { status: 400, detail: /no renewal/ })
  for (const one of [api, rates.api]) t.match(await one('GET', '/keys/k'), { plan: 'pro', pendingPlan: undefined })
  t.match(await api('DELETE', '/keys/k?atRenewal=false'), { status: 200, plan: null })
})
