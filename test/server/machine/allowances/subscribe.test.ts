/** Subscriptions: repeats, maximums, storage and wrong clocks. ledger.ts checks where takes and settles go. */
import { deepStrictEqual } from 'node:assert'
import { type Command, OP, SUBSCRIPTION_FORMAT, USAGE_RECORD_FORMAT, type UsageSubscribe } from '@leasehold/protocol'
import type { MachineLimits } from '@leasehold/server/machine'
import t from '#tap'
import { scaled } from '../../../support/effort.js'
import { seededDraw } from '../../../support/random.js'
import { codeOf, register } from '../driver.js'
import { remove } from '../quotas/fixture.js'
import {
  AllowanceFixture,
  adjust,
  EPOCH_MS,
  MONTH_MS,
  reverse,
  setAnchor,
  setKeyed,
  subscribe,
  take,
} from './fixture.js'
import { checkHistories } from './trial.js'

const SPEC = {
  allowances: ['10/month'],
  plans: { pro: { allowances: ['100/month'] }, team: { allowances: ['500/month'] } },
}

const assign = (key: string, plan: string | null): Command => ({
  op: OP.keyPlanSet,
  principal: 'operator',
  name: 'q',
  key,
  plan,
  request: null,
})

class Subscribers extends AllowanceFixture {
  #lastId = 0

  constructor(limits: Partial<MachineLimits> = {}, format = SUBSCRIPTION_FORMAT) {
    super(limits, ['n1'], format)
    this.do(setKeyed('q', SPEC))
  }

  /** A new payment. */
  payment(plan: string | null, key = 'k'): UsageSubscribe {
    return subscribe({ ...this.item(key, 0), plan }, ++this.#lastId)
  }

  /** Every month that has usage: its start and end since EPOCH_MS, its plan and its tokens. */
  months(): [number, number, string | null, number][] {
    const query = {
      window: 'current',
      per: 'month',
      after: null,
      limit: 9,
      endedSinceMs: 0,
      atMs: 2 * EPOCH_MS,
    } as const
    const { usage } = this.machine.listUsage('q', query)
    return usage.map(({ startMs, endMs, plan, used }) => [startMs - EPOCH_MS, endMs - EPOCH_MS, plan, used])
  }

  assignments(): unknown {
    return this.machine.listAssignments({ name: 'q', after: null, limit: 9 }).assignments
  }
}

t.test(
  'subscriptions in the first millisecond of a month start different rows, which are swept together',
  async (t) => {
    const f = new Subscribers({ usageKeptMs: 0 })
    f.take('k', 10)
    for (const [at, plan] of ['pro', 'pro', null, 'team'].entries()) {
      f.do(f.payment(plan))
      f.take('k', at + 1)
    }
    f.reload()
    t.same(f.months(), [
      [0, 1, null, 10],
      [1, 2, 'pro', 1],
      [2, 3, 'pro', 2],
      [3, 4, null, 3],
      [4, MONTH_MS, 'team', 4],
    ])
    t.match([f.page('current').usage, f.page('previous').usage], [[{ used: 4 }], [{ used: 3, plan: null }]])
    f.pass(3 * MONTH_MS)
    t.same(f.machine.usageSize, { keys: 0, bytes: 0 })
  },
)

t.test('keys that subscribe on the same day share their windows', async (t) => {
  const f = new Subscribers()
  f.pass(8_000)
  const keys = Array.from({ length: 50 }, (_, n) => `k${n}`)
  for (const key of keys) {
    f.take(key)
    f.pass(3)
    f.do(f.payment('pro', key))
  }
  f.pass(MONTH_MS)
  for (const key of keys) f.take(key)
  t.equal(f.machine.listedWindows('q', { window: 'current', per: null, endedSinceMs: 0, atMs: 2 * EPOCH_MS }).length, 3)
})

t.test('requests that are dated before the cut but logged after it belong to the new month', async (t) => {
  for (const hasUsage of [false, true]) {
    const f = new Subscribers()
    if (hasUsage) f.take('k', 10)
    const early = f.item('k', 100)
    f.pass(200)
    f.do(f.payment('pro'))
    const { atMs: takenAtMs } = f.outcome(take([early]))
    t.same([takenAtMs, f.take('k')], [EPOCH_MS + 200, 'denied'])
    f.do({ ...reverse(take([early])), takenAtMs })
    f.do(adjust('grant', early))
    t.equal(f.take('k', 200), 'done')
    t.same(f.months(), [...(hasUsage ? [[0, 200, null, 10]] : []), [200, MONTH_MS, 'pro', 200]])
  }
})

t.test('a take whose minute ended before the cut is dated again', async (t) => {
  const f = new Subscribers()
  f.do(setKeyed('q', { ...SPEC, allowances: ['5/minute'] }))
  f.pass(MONTH_MS - 1)
  const late = take([f.item('k')])
  f.pass(1)
  f.do(f.payment('pro'))
  t.equal(f.outcome(late).outcome, 'outdated')
})

t.test('a subscription that is logged after the turn of the month cuts the later month', async (t) => {
  const f = new Subscribers()
  f.pass(MONTH_MS - 1)
  f.take('k', 1)
  const late = f.payment('pro')
  f.pass(5)
  f.take('k', 2)
  f.do(late)
  f.take('k', 3)
  t.same(f.months(), [
    [0, 16_000, null, 1],
    [16_000, 16_005, null, 2],
    [16_005, 31_500, 'pro', 3],
  ])
})

t.test('a repeat returns the first result and changes nothing, whatever happened since', async (t) => {
  const f = new Subscribers()
  const payment = f.payment('pro')
  const first = f.outcome(payment)
  f.take('k', 7)
  f.pass(3_000)
  f.do(f.payment('team'))
  f.do(setKeyed('q', { ...SPEC, plans: { team: SPEC.plans.team } }))
  f.reload()
  const before = [f.months(), f.assignments(), f.machine.usageSize]
  t.same(f.outcome({ ...f.payment('pro'), id: payment.id, hasRoom: false }), { ...first, replayed: true })
  t.equal(f.do({ ...f.payment('team'), id: payment.id }).code, codeOf('IDEMPOTENCY_MISMATCH'))
  t.same([f.months(), f.assignments(), f.machine.usageSize], before)
  t.equal(f.outcome({ ...f.payment('team', 'other'), id: payment.id }).replayed, false, 'IDs are per key')
})

t.test('without an idempotency key, only the plan that started this month is a repeat', async (t) => {
  const f = new Subscribers()
  const repeats = (plan: string | null) => f.outcome({ ...f.payment(plan), hasIdempotencyKey: false }).replayed
  t.same([null, null, 'pro', 'pro'].map(repeats), [false, true, false, true])
  f.do(assign('k', 'team'))
  t.equal(repeats('team'), false)
  f.do(assign('k', null))
  t.equal(repeats('team'), false)
  f.pass(MONTH_MS)
  f.take('k')
  t.equal(repeats('team'), false)
})

t.test('the history shows every subscription, and no repeat', async (t) => {
  const f = new Subscribers()
  const first = f.payment('pro')
  t.match(f.machine.apply(f.entry(f.nowMs, [first, first, f.payment('pro')])).events, [
    { holder: 'k', principal: 'operator', change: { kind: 'plan', from: null, to: 'pro' } },
    { change: { kind: 'anchor', from: null, to: 1, subscribed: true } },
    { change: { kind: 'anchor', from: 1, to: 1, subscribed: true } },
  ])
})

t.test('a rejected subscription changes nothing', async (t) => {
  const f = new Subscribers({ keyPlansMax: 1, keyAnchorsMax: 1 })
  f.take('k', 3)
  const unchanged = <T>(act: () => T): T => {
    const before = [f.months(), f.assignments(), f.machine.usageSize]
    const result = act()
    t.same([f.months(), f.assignments(), f.machine.usageSize], before)
    return result
  }
  const error = (command: Command) => unchanged(() => f.do(command).fields[0])
  const outcome = (command: UsageSubscribe) => unchanged(() => f.outcome(command).outcome)
  const payment = f.payment('pro')
  t.equal(
    error(f.payment('gold')),
    'q has no plan gold; to subscribe under its default limits, use a null plan (None in Python, --no-plan in the CLI)',
  )
  t.match(error({ ...payment, item: { ...payment.item, windows: [] } }), /do not contain the date/)
  t.equal(outcome({ ...payment, hasRoom: false }), 'denied')
  t.equal(outcome({ ...payment, item: { ...payment.item, version: 0 } }), 'outdated')
  f.do(assign('other', 'pro'))
  t.match(error(payment), /plan override.*maximum of 1/)
  f.do(assign('other', null))
  f.do(setAnchor('q', 'other', 5))
  t.match(error(payment), /anchor.*maximum of 1/)
  f.do(setAnchor('q', 'other', null))
  t.match([f.outcome(payment), f.outcome(f.payment('team'))], [{ replayed: false }, { replayed: false }])
  f.do(remove('q'))
  t.equal(f.outcome(payment).outcome, 'outdated')
})

t.test('a key with the most months is rejected until one expires, and loses none', async (t) => {
  const f = new Subscribers({ usageKeptMs: 2 * MONTH_MS })
  for (let n = 0; n < 32; n++) {
    f.outcome(f.payment('pro'))
    f.take('k')
  }
  t.equal(f.do(f.payment('pro')).code, codeOf('LIMIT_REACHED'))
  f.pass(MONTH_MS)
  f.take('k')
  t.equal(f.months().length, 33)
  f.pass(MONTH_MS + 2)
  t.equal(f.outcome(f.payment('team')).outcome, 'done')
  t.same([f.take('k', 500), f.months().length, f.months()[0]], ['done', 33, [1, 2, 'pro', 1]])
})

t.test('a window that records no plans ends under the plan that was assigned', async (t) => {
  const f = new Subscribers({}, USAGE_RECORD_FORMAT - 1)
  f.do(assign('k', 'pro'))
  f.take('k', 4)
  f.do(register('n1', undefined, SUBSCRIPTION_FORMAT))
  f.pass(700)
  f.do(f.payment('team'))
  f.reload()
  t.match(f.page('previous').usage, [{ plan: 'pro', plans: [{ plan: 'pro', used: 4 }] }])
})

t.test('takes from clocks that were far ahead neither delay the month nor renew it', async (t) => {
  const f = new Subscribers({ subscriptionLeadMs: 500 })
  const takeAt = (ms: number, tokens: number) => {
    f.dateMs = EPOCH_MS + ms
    return f.take('k', tokens)
  }
  for (const ms of [9_000, 17_000]) takeAt(ms, 1)
  f.dateMs = EPOCH_MS + 8_501
  t.equal(f.outcome(f.payment('pro')).outcome, 'outdated', 'the cut would be exactly on the horizon')
  takeAt(4_000, 1)
  t.equal(f.outcome(f.payment('pro')).month?.startMs, EPOCH_MS + 4_001)
  t.same([takeAt(4_000, 100), takeAt(17_000, 1)], ['done', 'denied'])
})

t.test('whatever the clocks do, every token is in exactly one row, and no rows share a start', async (t) =>
  checkHistories(t, scaled(100, 10), (seed) => {
    const draw = seededDraw(seed)
    const pick = <T>(values: readonly T[]): T => values[Math.floor(draw() * values.length)]!
    const f = new Subscribers({ subscriptionLeadMs: 500 })
    let taken = 0
    for (let step = 0; step < 60; step++) {
      f.dateMs += pick([0, 0, 0, 1, 499, 500, 3_000, MONTH_MS]) * pick([1, 1, -1])
      if (draw() < 0.3) f.do(f.payment(pick([null, 'pro'])))
      else if (draw() < 0.1) f.do(setAnchor('q', 'k', pick([null, 9, 31])))
      else if (f.take('k') === 'done') taken++
    }
    const months = f.months()
    deepStrictEqual(
      months.reduce((sum, [, , , used]) => sum + used, 0),
      taken,
    )
    deepStrictEqual(new Set(months.map(([startMs]) => startMs)).size, months.length)
    f.reload()
    deepStrictEqual(f.months(), months)
  }),
)
