/** Takes whose usage is counted, through the quota services of a cluster in simulated time. */
import { EXCEEDED, OP, TAKE, TAKEN } from '@leasehold/protocol'
import { CHANNEL } from '@leasehold/server/ports'
import t from '#tap'
import type { Sent } from '../../replica/support/network.js'
import { Allowances } from './fixture.js'

const DAY_MS = 86_400_000
/** The rate refills nothing while a test runs. */
const PLAN = { bandwidths: ['20/30d'], allowances: ['10/month'] }

t.test('a take must fit the rate and the allowance, and one that is denied is charged to neither', async (t) => {
  const f = await Allowances.of(3, { ...PLAN, plans: { pro: { bandwidths: ['20/30d'], allowances: ['100/month'] } } })
  t.strictSame(
    [await f.take(7), await f.take(4), await f.left()],
    ['took 7', 'denied by month', { '30d': 13, month: 3 }],
  )
  t.strictSame([await f.take(14, { plan: 'pro' }), await f.take(14)], ['denied by 30d', 'denied by 30d,month'])
  t.strictSame([await f.take(9, { mode: TAKE.upTo }), await f.left()], ['took 3', { '30d': 10, month: 0 }])
  t.strictSame([await f.left({ plan: 'pro' }), f.usage()], [{ '30d': 10, month: 90 }, ['k month 10']])

  const denied = f.start(1)
  await f.answered(denied)
  const { retryAfterMs, limits } = EXCEEDED.decode(denied.result!.fields)
  const { resetMs, ...month } = limits![1]!
  const resetAtMs = Date.UTC(2026, 1, 1)
  const size = { limit: 10, windowMs: 31 * DAY_MS }
  t.strictSame(month, { name: 'month', kind: 'allowance', ...size, remaining: 0, exhausted: true, used: 10, resetAtMs })
  t.ok(resetMs > 30 * DAY_MS && retryAfterMs >= resetMs && retryAfterMs <= resetMs + 1_000)

  const before = f.logIndex
  await f.answered(...Array.from({ length: 60 }, (_, at) => f.start(1, { at: at % 3, idempotencyKey: `flood ${at}` })))
  t.equal(f.logIndex, before, 'an exhausted key causes no log write')
})

t.test('of takes that race at all members, exactly the allowance is admitted, and the rest is refunded', async (t) => {
  const f = await Allowances.of(3, PLAN)
  const outcomes = await f.answered(...Array.from({ length: 18 }, (_, at) => f.start(1, { at: at % 3 })))
  t.strictSame(outcomes.sort(), [...new Array(8).fill('denied by month'), ...new Array(10).fill('took 1')])
  t.strictSame(await f.left(), { '30d': 10, month: 0 })

  const upTo = [0, 1].map((at) => f.start(7, { at, key: 'u', mode: TAKE.upTo }))
  t.strictSame((await f.answered(...upTo)).sort(), ['took 3', 'took 7'])
  t.strictSame(await f.left({ key: 'u' }), { '30d': 10, month: 0 })
})

t.test('a take from several quotas is charged to all or none', async (t) => {
  const f = await Allowances.of(1, PLAN)
  await f.set({ allowances: ['5/day'] }, 'other')
  await f.set({ perKey: false, bandwidths: ['100/30d'] }, 'shared')
  const take = (...items: [string, number][]) =>
    f.take(0, { items: items.map(([quota, cost]) => ({ quota, cost, key: quota === 'shared' ? null : 'k' })) })
  t.equal(await take(['shared', 1], ['q', 2], ['other', 4]), 'took 1')
  t.equal(await take(['q', 2], ['other', 2]), 'denied by day')
  t.equal(await take(['q', 5], ['q', 4]), 'denied by month')
  t.strictSame([await take(['q', 5], ['q', 3]), await f.left()], ['took 5', { '30d': 10, month: 0 }])
})

t.test('a retry at any member is admitted without a second charge, even once the key is exhausted', async (t) => {
  const f = await Allowances.of(3, PLAN)
  const same = (at: number, attempt: number) => f.start(10, { at, attempt, idempotencyKey: 'one' })
  t.strictSame(await f.answered(same(0, 1), same(1, 2)), ['took 10', 'took 10'], 'at the same time')
  t.strictSame(await f.answered(same(2, 3), same(2, 1)), ['took 10', 'took 10'])
  t.strictSame([await f.left(), f.usage()], [{ '30d': 10, month: 0 }, ['k month 10']])
  t.equal(await f.take(10, { idempotencyKey: 'two' }), 'denied by month')
})

t.test('a retry of a charged take is admitted, whenever its key is assigned a plan', async (t) => {
  const f = await Allowances.of(3, { ...PLAN, bandwidths: ['10/30d'], plans: { pro: PLAN } })
  for (let delayMs = 0; delayMs < 10; delayMs++) {
    const same = { key: `k${delayMs}`, idempotencyKey: 'one' }
    await f.take(10, same)
    const retry = f.start(10, { ...same, attempt: 2 })
    await f.cluster.advance(delayMs)
    await f.command({ op: OP.keyPlanSet, name: 'q', key: same.key, plan: 'pro' })
    t.strictSame(await f.answered(retry), ['took 10'], `${delayMs} ms after the retry`)
  }
})

const CHANGES: Record<string, (f: Allowances) => Promise<void>> = {
  'is deleted': (f) => f.command({ op: OP.quotaDelete, name: 'q', keepUsage: true }),
  'becomes shared': (f) => f.set({ perKey: false, bandwidths: ['20/30d'], allowances: [] }),
  'gets a smaller burst': (f) => f.set({ ...PLAN, bandwidths: ['1/30d'] }),
  'loses its allowance': (f) => f.set({ bandwidths: ['4/30d'], allowances: [] }),
}

for (const [what, change] of Object.entries(CHANGES))
  for (const when of ['before the retry', 'while the retry waits for its rates'])
    t.test(`a charged take is replayed if its quota ${what} ${when}`, async (t) => {
      // Over HTTP, a retry can have the number of a first attempt.
      for (const attempt of [1, 2]) {
        const f = await Allowances.of(3, PLAN)
        const { network, members } = f.cluster
        const { peer } = members[f.follower]!
        const delayed: Sent[] = []
        network.swallow = (sent) => sent.to === peer && sent.channel === CHANNEL.forward && delayed.push(sent) > 0
        const startRetry = () => f.start(4, { idempotencyKey: 'one', attempt })
        const early = when === 'before the retry' ? null : startRetry()
        const first = f.start(4, { idempotencyKey: 'one', at: f.leader })
        await f.answered(first)
        await change(f)
        network.swallow = () => false
        for (const { from, to, channel, bytes } of delayed) network.transport(from).send(to, channel, bytes)
        const retry = early ?? startRetry()
        t.strictSame([await f.answered(retry), f.usage()], [['took 4'], ['k month 4']])
        t.equal(TAKEN.decode(retry.result!.fields).takenAtMs, TAKEN.decode(first.result!.fields).takenAtMs)
      }
    })

t.test('once a retry finds no quota, the first attempt cannot be charged, even if the quota returns', async (t) => {
  const f = await Allowances.of(3, PLAN)
  await f.command({ op: OP.quotaDelete, name: 'q' })
  const before = f.logIndex
  t.strictSame([await f.take(1, { idempotencyKey: 'other' }), f.logIndex], ['QUOTA_NOT_FOUND', before])
  t.equal(await f.take(1, { idempotencyKey: 'slow', attempt: 2 }), 'QUOTA_NOT_FOUND')
  await f.set(PLAN)
  t.strictSame([await f.take(1, { idempotencyKey: 'slow' }), f.usage()], ['STALE', []])
  t.equal(await f.take(1, { idempotencyKey: 'slow', attempt: 3 }), 'took 1')
})

t.test('once a retry is denied, the first attempt cannot be charged', async (t) => {
  const f = await Allowances.of(1, PLAN)
  await f.take(10)
  t.equal(await f.take(1, { idempotencyKey: 'slow', attempt: 2 }), 'denied by month')
  await f.adjust('grant', 5)
  t.strictSame([await f.take(1, { idempotencyKey: 'slow' }), await f.left()], ['STALE', { '30d': 10, month: 5 }])
  t.equal(await f.take(1, { idempotencyKey: 'slow', attempt: 3 }), 'took 1')
})

t.test('a follower that lags uses the newest anchor, and sees a grant', async (t) => {
  const f = await Allowances.of(3, { allowances: ['0/month'] })
  const lagging = f.cluster.members[f.follower]!
  const behind = async (change: () => Promise<unknown>): Promise<void> => {
    f.cluster.network.before = ({ to }) => to !== lagging.peer
    await change()
    f.cluster.network.before = () => true
  }
  const grant = { quota: 'q', key: 'k', tokens: 2, per: null, request: 'r' }
  await behind(async () => {
    f.services[f.leader]!.grant(grant, { reply() {}, flush() {} }, 1, 1, 'p')
    await f.cluster.advance(20)
  })
  t.equal(await f.take(1), 'took 1')

  await f.set({ allowances: ['5/month'] })
  await behind(() => f.command({ op: OP.keyAnchorSet, name: 'q', key: 'new', anchor: 15 }))
  const first = f.start(1, { key: 'new' })
  await f.answered(first)
  t.equal(first.state.limits![0]!.resetAtMs, Date.UTC(2026, 0, 15))
})

t.test('takes wait for the next window in order of age, unless it is too far away or too small', async (t) => {
  const f = await Allowances.of(1, { allowances: ['2/minute'] })
  await f.take(2)
  const wait = (cost: number, waitMs: number, ageMs = 0) => f.start(cost, { waitMs, ageMs })
  t.strictSame(await f.answered(wait(1, 10_000), wait(3, 600_000)), ['denied by minute', 'denied by minute'])
  const [young, withdrawn, old] = [wait(2, 200_000), wait(1, 200_000, 9_000), wait(2, 200_000, 5_000)]
  f.services[0]!.withdraw(withdrawn, 1)
  await f.cluster.advance(61_000)
  t.strictSame([young.outcome, withdrawn.outcome, old.outcome], ['waiting', 'waiting', 'took 2'])
  await f.adjust('grant', 2)
  await f.cluster.advance(600)
  t.strictSame([young.outcome, f.usage('previous'), f.usage()], ['took 2', ['k minute 2'], ['k minute 4']])

  const last = wait(1, 200_000)
  await f.cluster.until(f.services[0]!.close(0))
  t.equal(last.outcome, 'SHUTTING_DOWN')
})

t.test('a take that waits for its rate is charged to the window in which it is served', async (t) => {
  const f = await Allowances.of(1, { bandwidths: ['1/10s'], allowances: ['5/minute'] })
  await f.cluster.advance(55_000)
  await f.take(1)
  const waiting = f.start(1, { waitMs: 30_000 })
  await f.cluster.advance(11_000)
  t.strictSame([waiting.outcome, f.usage('previous'), f.usage()], ['took 1', ['k minute 1'], ['k minute 1']])
})

t.test('a take in the log cannot be withdrawn until it is answered', async (t) => {
  const f = await Allowances.of(1, PLAN)
  const take = f.start(1, { waitMs: 1_000 })
  const seen: string[] = []
  const afterCommit = () =>
    f.services[0]!.afterCommit(take, 1, () => {
      take.flush()
      seen.push(take.outcome)
    })
  t.equal(afterCommit(), true)
  await f.answered(take)
  t.strictSame([afterCommit(), seen], [false, ['took 1']])
})

t.test('a settle goes to the window of its take, once, and a reset and a grant to the current one', async (t) => {
  const f = await Allowances.of(3, { bandwidths: ['20/30d'], allowances: ['10/day', '15/month'] })
  const reservation = f.start(8)
  await f.answered(reservation)
  const settle = { takenAtMs: TAKEN.decode(reservation.result!.fields).takenAtMs!, request: 'settle' }
  await f.jump(DAY_MS)
  await f.take(1)
  for (const _ of [1, 2]) t.strictSame(await f.adjust('change', -5, settle), { '30d': 16, day: 9, month: 11 })
  t.strictSame(f.usage('previous'), ['k day 3'])
  t.strictSame(await f.adjust('change', -3), { '30d': 19, day: 10, month: 14 }, 'never below zero')
  t.strictSame(await f.adjust('change', 12, { plan: 'removed' }), { '30d': 7, day: 0, month: 2 })
  t.strictSame(await f.adjust('grant', 5, { per: 'day' }), { '30d': 7, day: 3, month: 2 })
  t.strictSame(await f.adjust('change', null), { '30d': 20, day: 15, month: 15 })
  await f.set({ bandwidths: ['20/30d'], allowances: [] })
  t.equal(await f.adjust('grant', 5), 'INVALID_ARGUMENT')
})

t.test('a shadow quota counts beyond its allowance, and a pause or a block counts nothing', async (t) => {
  const f = await Allowances.of(1, { allowances: ['2/month'], shadow: true })
  t.strictSame([await f.take(2), await f.take(3), f.usage()], ['took 2', 'took 3 by shadow', ['k month 5']])
  await f.command({ op: OP.keyBlock, name: 'q', key: 'k', durationMs: 5_000 })
  t.strictSame([await f.take(1), await f.left(), f.usage()], ['blocked', { month: 0 }, ['k month 5']])
})

t.test('a pause or a block does not show the only rate of a key as used up', async (t) => {
  const f = await Allowances.of(3, { bandwidths: ['20/30d'], allowances: ['10/month'] })
  await f.take(3)
  await f.cluster.advance(2_000)
  await f.command({ op: OP.keyBlock, name: 'q', key: 'k', durationMs: 5_000 })
  await f.cluster.advance(100)
  for (const at of [0, 1, 2]) t.strictSame(await f.left({ at }), { '30d': 17, month: 7 })
  await f.command({ op: OP.quotaPause, name: 'q', durationMs: 5_000 })
  t.strictSame(await f.left({ key: 'other' }), { '30d': 20, month: 10 })
})

t.test('in an outage, whenUnavailable decides, but an exhausted key stays denied', async (t) => {
  const f = await Allowances.of(3, { allowances: ['2/month'], whenUnavailable: 'allow' })
  await f.set({ allowances: ['2/month'] }, 'strict')
  const at = f.follower
  await f.take(2)
  f.cluster.members[at]!.isolate()
  await f.cluster.advance(3_000)
  const takes = [
    f.start(1, { at }),
    f.start(1, { at, key: 'other' }),
    f.start(1, { at, key: 'other', mode: TAKE.check }),
    f.start(1, { at, key: 'other', mode: TAKE.peek }),
    f.start(1, { at, items: [{ quota: 'strict', key: 'k', cost: 1 }] }),
  ]
  const outcomes = ['denied by month', 'took 1 by unavailable', 'took 0 by unavailable', 'NO_QUORUM', 'NO_QUORUM']
  t.strictSame(await f.answered(...takes), outcomes)
})

t.test('a key that is mapped to another quota while it waits is served from that one', async (t) => {
  const f = await Allowances.of(1, { allowances: ['1/minute'] })
  await f.set({ perKey: false, bandwidths: ['100/s'] }, 'shared')
  await f.take(1)
  const waiting = f.start(1, { waitMs: 100_000 })
  await f.set({ allowances: ['1/minute'], keys: [['k', 'shared']] })
  t.strictSame([await f.answered(waiting), f.usage()], [['took 1 by exact'], ['k minute 1']])
})

t.test("the only server's clock: a jump forward opens a window, and no jump back does", async (t) => {
  const f = await Allowances.of(1, { allowances: ['10/month'] })
  await f.take(7)
  await f.jump(365 * DAY_MS)
  t.strictSame([await f.take(10), await f.left()], ['took 10', { month: 0 }])
  await f.jump(-365 * DAY_MS)
  t.strictSame([await f.left(), f.usage()], [{ month: 3 }, ['k month 7']])
  await f.jump(-365 * DAY_MS)
  t.strictSame([await f.take(4), await f.take(3, { key: 'new' })], ['denied by month', 'took 3'])
  await f.jump(365 * DAY_MS)
  t.strictSame(f.usage(), ['k month 7', 'new month 3'])
})

t.test('the pages of a report show the same windows, although one ends between them', async (t) => {
  const f = await Allowances.of(1, { allowances: ['10/day'] })
  for (const key of ['a', 'b é']) await f.take(1, { key })
  const page = (after: string | null, name = 'q') =>
    f.services[0]!.usage({ name, window: 'current', per: null, after, limit: 1 })
  const { next } = page(null)
  await f.jump(DAY_MS)
  const window = { per: 'day', startMs: Date.UTC(2026, 0, 1), endMs: Date.UTC(2026, 0, 2) }
  const amounts = { plan: null, used: 1, reserved: 0, cleared: 0, clearedReserved: 0 }
  t.strictSame(page(next), { usage: [{ key: 'b é', ...window, ...amounts, granted: 0, plans: [amounts] }], next: null })
  t.throws(() => page('b'), { code: 'INVALID_ARGUMENT' })
  t.throws(() => page(null, 'missing'), { code: 'QUOTA_NOT_FOUND' })
})

t.test('a report fails if its window is dropped between two pages', async (t) => {
  const f = await Allowances.of(1, { allowances: ['10/minute', '10/day'] })
  for (const key of ['a', 'b']) await f.take(1, { key })
  const page = (per: 'day' | null, after: string | null) =>
    f.services[0]!.usage({ name: 'q', window: 'current', per, after, limit: 1 })
  const [all, days] = [page(null, null), page('day', null)]
  await f.cluster.advance(125_000)
  await f.take(1, { key: 'c' })
  t.throws(() => page(null, all.next), { code: 'CURSOR_COMPACTED' })
  t.match(page('day', days.next).usage, [{ key: 'b' }])
})
