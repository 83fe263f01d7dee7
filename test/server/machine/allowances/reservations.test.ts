/** Reservations with a TTL: each estimate is refunded once, and each cost goes to the window and plan of its take. */
import { deepStrictEqual } from 'node:assert'
import {
  LATEST_ATTEMPT_FORMAT,
  OP,
  RESERVATION_FORMAT,
  SETTLED_FENCE_FORMAT,
  type UsageAdjust,
  type UsageOutcome,
} from '@leasehold/protocol'
import type { MachineLimits } from '@leasehold/server/machine'
import t from '#tap'
import { scaled } from '../../../support/effort.js'
import { seededDraw } from '../../../support/random.js'
import { register } from '../driver.js'
import { remove } from '../quotas/fixture.js'
import { AllowanceFixture, adjust, checkAmounts, EPOCH_MS, MONTH_MS, setKeyed, subscribe, take } from './fixture.js'
import { checkHistories } from './trial.js'

const SPEC = {
  allowances: ['10/month'],
  plans: { pro: { allowances: ['100/month'] }, team: { allowances: ['500/month'] } },
}

class Reserver extends AllowanceFixture {
  constructor(limits: Partial<MachineLimits> = {}, spec: object = SPEC, format = RESERVATION_FORMAT) {
    super(limits, ['n1'], format)
    this.do(setKeyed('q', spec))
  }

  reserve(tokens: number, ttlMs = 1_000, id = 0, key = 'k'): UsageOutcome {
    return this.outcome(take([this.item(key, tokens)], { estimate: true, ttlMs, id, check: id }))
  }

  settlement({ taken, atMs, reservation }: UsageOutcome, actual: number, key = 'k'): UsageAdjust {
    const { id, expiresMs, plan, periods } = reservation!
    const named = { reservationId: id, expiresMs, periods, ...(plan !== null && { countedPlan: plan }) }
    return adjust('settle', this.item(key, actual - taken), { takenAtMs: atMs, estimate: taken, ...named })
  }

  settle(reserved: UsageOutcome, actual: number): UsageOutcome {
    return this.outcome(this.settlement(reserved, actual))
  }

  assign(plan: string | null, key = 'k'): void {
    this.do({ op: OP.keyPlanSet, principal: 'operator', name: 'q', key, plan, request: null })
  }

  /** For each plan: its name, and its used, reserved and cleared tokens. */
  amounts(window: 'current' | 'previous' = 'current'): unknown[] {
    const [row] = this.page(window).usage
    return row?.plans.map(({ plan, used, reserved, cleared }) => [plan, used, reserved, cleared]) ?? []
  }

  expiring(key = 'k'): number[][] {
    return this.machine.expiringTokens(this.item(key), 'month').map(({ inMs, tokens }) => [inMs, tokens])
  }
}

t.test('an estimate is refunded when its TTL ends, also after a restart', async (t) => {
  const f = new Reserver()
  t.equal(f.machine.hasTimers, false)
  f.take('k', 2)
  const { bytes } = f.machine.usageSize
  f.reserve(4)
  f.reserve(3, 2_000)
  f.reload()
  t.same([f.machine.hasTimers, f.machine.reservationCount, f.take('k', 2)], [true, 2, 'denied'])
  f.pass(999)
  t.same(f.amounts(), [[null, 9, 7, 0]])
  f.pass(1)
  t.same(f.amounts(), [[null, 5, 3, 0]])
  f.pass(1_000)
  t.same(f.amounts(), [[null, 2, 0, 0]])
  t.same([f.machine.hasTimers, f.machine.reservationCount, f.machine.usageSize.bytes], [false, 0, bytes])
})

t.test('a settle counts the actual cost, before the expiry or after it', async (t) => {
  for (const afterMs of [0, 999, 1_000, 5_000])
    for (const actual of [0, 1, 4, 25]) {
      const f = new Reserver()
      f.take('k', 2)
      const reserved = f.reserve(4)
      f.pass(afterMs)
      t.match(f.settle(reserved, actual), { outcome: 'done', replayed: false })
      f.pass(1_000)
      t.same(f.amounts(), [[null, 2 + actual, 0, 0]], `${actual} after ${afterMs} ms`)
    }
})

t.test('a second settle within the TTL changes nothing, even if its request is forgotten', async (t) => {
  const f = new Reserver()
  const reserved = f.reserve(4)
  f.settle(reserved, 3)
  f.pass(999)
  const repeat = { ...f.settlement(reserved, 1), id: 7, check: 7 }
  t.match([f.outcome(repeat), f.outcome(repeat)], Array(2).fill({ outcome: 'superseded', replayed: true }))
  t.same(f.amounts(), [[null, 3, 0, 0]])
})

t.test('the settle of another key or quota leaves a reservation open', async (t) => {
  const f = new Reserver()
  const reserved = f.reserve(4)
  const own = f.settlement(reserved, 0)
  f.do(f.settlement(reserved, 0, 'other'))
  f.do({ ...own, item: { ...own.item, quota: 'other' } })
  f.do(adjust('settle', own.item, { takenAtMs: reserved.atMs, reservationId: 1 }))
  t.same([f.amounts(), f.machine.reservationCount], [[[null, 4, 4, 0]], 1])
})

t.test('a late settle finds a plan that the expiry left without tokens', async (t) => {
  const f = new Reserver()
  f.assign('pro')
  const reserved = f.reserve(4)
  f.assign('team')
  f.take('k', 7)
  f.pass(1_000)
  t.same(f.amounts(), [['team', 7, 0, 0]])
  f.settle(reserved, 3)
  t.same(f.amounts(), [
    ['pro', 3, 0, 0],
    ['team', 7, 0, 0],
  ])
  f.pass(MONTH_MS)
  t.equal(f.page('previous').usage[0]!.plan, 'team', 'the plan of the last take stays')
})

t.test('without room for its plan, a late settle goes to the latest one', async (t) => {
  const f = new Reserver({ usagePlansMax: 1 })
  const reserved = f.reserve(4)
  f.pass(1_000)
  f.assign('team')
  f.take('k', 7)
  f.settle(reserved, 3)
  t.same(f.amounts(), [['team', 10, 0, 0]])
})

t.test('a late settle is cleared by a reset on either side of the expiry', async (t) => {
  for (const resetMs of [0, 1_000]) {
    const f = new Reserver()
    const reserved = f.reserve(4)
    f.pass(resetMs)
    f.do(adjust('reset', f.item('k', 0)))
    f.reload()
    f.pass(1_000)
    f.take('k', 1)
    f.settle(reserved, 3)
    t.same(f.amounts(), [[null, 1, 0, 3]], `reset after ${resetMs} ms`)
  }
})

t.test('the expiry and a late settle leave the usage of a new month, or of a new quota, alone', async (t) => {
  const changes: Record<string, (f: Reserver) => unknown> = {
    'month end': (f) => f.pass(MONTH_MS),
    subscription: (f) => f.do(subscribe(f.item('k', 0), 1)),
    'new quota': (f) => [f.do(remove('q')), f.do(setKeyed('q', SPEC))],
  }
  for (const [name, change] of Object.entries(changes)) {
    const f = new Reserver()
    const reserved = f.reserve(4, MONTH_MS + 1)
    change(f)
    f.take('k', 5)
    // Only cluster time passes, so that the month stays the same.
    f.nowMs += name === 'month end' ? 1 : MONTH_MS + 1
    f.settle(reserved, 3)
    t.same([f.amounts(), f.machine.reservationCount], [[[null, 5, 0, 0]], 0], name)
  }
})

t.test('a window of an older format, which records no plans, is refunded too', async (t) => {
  const f = new AllowanceFixture({}, ['n1'], 5)
  f.do(setKeyed('q', SPEC))
  const item = () => ({ ...f.item('k', 4), plan: 'pro' })
  f.do(take([item()]))
  f.do(register('n1', undefined, RESERVATION_FORMAT))
  f.do(take([item()], { estimate: true, ttlMs: 1_000 }))
  t.equal(f.used('k'), 8)
  f.pass(1_000)
  t.match(f.page('current').usage, [{ used: 4, reserved: 0, plans: { length: 1 } }])
})

t.test('a retry gets the same reservation, and a new one once that has expired', async (t) => {
  const f = new Reserver()
  f.assign('pro')
  const first = f.reserve(4, 1_000, 7)
  f.reload()
  t.match(f.reserve(4, 1_000, 7), { replayed: true, reservation: first.reservation })
  f.pass(1_000)
  const second = f.reserve(4, 1_000, 7)
  t.same([second.replayed, second.reservation!.id > first.reservation!.id, f.used('k')], [false, true, 4])
  f.settle(second, 2)
  f.pass(1_000)
  const replay = f.reserve(4, 1_000, 7)
  t.match(replay, { replayed: true, reservation: { id: second.reservation!.id } })
  f.settle(replay, 2)
  t.equal(f.used('k'), 2, 'a settled one is not charged again')
})

t.test('a retry after a settle of 0 reserves again', async (t) => {
  const f = new Reserver()
  f.settle(f.reserve(4, 1_000, 7), 0)
  f.settle(f.reserve(4, 1_000, 7), 3)
  t.equal(f.used('k'), 3)
})

t.test('an earlier attempt that arrives after a settle of 0, or after the expiry, reserves nothing', async (t) => {
  for (const isSettled of [true, false]) {
    const f = new Reserver()
    const send = (attempt: number): UsageOutcome =>
      f.outcome(take([f.item('k', 4)], { estimate: true, ttlMs: 1_000, id: 7, check: 7, attempt }))
    const reserved = send(2)
    f.reload()
    if (isSettled) f.settle(reserved, 0)
    else f.pass(1_000)
    t.same([send(1).outcome, f.used('k')], ['superseded', 0])
    t.same([send(2).outcome, f.used('k')], ['done', 4], 'a caller can still use its idempotency key again')
  }
})

t.test('nor does one that follows the charged attempt, if a later one was answered', async (t) => {
  function usedAfterLateAttempt(format: number, isSettled: boolean): number {
    const f = new Reserver({}, SPEC, format)
    const send = (attempt: number): UsageOutcome =>
      f.outcome(take([f.item('k', 4)], { estimate: true, ttlMs: 1_000, id: 7, check: 7, attempt }))
    send(1)
    f.reload()
    const [answered] = [3, 1].map(send)
    f.reload()
    if (isSettled) f.settle(answered!, 0)
    else f.pass(1_000)
    send(2)
    return f.used('k')
  }
  for (const isSettled of [true, false]) t.equal(usedAfterLateAttempt(LATEST_ATTEMPT_FORMAT, isSettled), 0)
  t.equal(usedAfterLateAttempt(LATEST_ATTEMPT_FORMAT - 1, true), 4, 'format 8 replays as it was written')
})

t.test('nor does a later attempt after a settle of 0, because its caller has been answered', async (t) => {
  /** `answered` is the last attempt that reaches the log before the reservation ends. */
  function afterEnd(format: number, answered: number, end: 'settle' | 'expiry') {
    const f = new Reserver({}, SPEC, format)
    const send = (attempt: number, items = [f.item('k', 4)]): UsageOutcome =>
      f.outcome(take(items, { estimate: true, ttlMs: 1_000, id: 7, check: 7, attempt }))
    const reserved = send(1)
    send(answered)
    if (end === 'settle') f.settle(reserved, 0)
    else f.pass(1_000)
    f.reload()
    return { f, send }
  }
  for (const answered of [1, 2]) {
    const { f, send } = afterEnd(SETTLED_FENCE_FORMAT, answered, 'settle')
    t.equal(send(3, []).outcome, 'superseded', 'the denial of one does not lift the fence')
    for (const attempt of [3, 4, 65_535]) t.same([send(attempt).outcome, f.used('k')], ['superseded', 0])
    t.same([send(answered).outcome, f.used('k')], ['done', 4], 'a caller can still use its idempotency key again')
  }
  t.equal(afterEnd(SETTLED_FENCE_FORMAT, 1, 'expiry').send(2).outcome, 'done', 'its caller may have had no reply')
  t.equal(afterEnd(SETTLED_FENCE_FORMAT - 1, 1, 'settle').send(2).outcome, 'done', 'format 9 replays as it was written')
})

t.test('a period that was not counted at the take is not refunded', async (t) => {
  const daily = { allowances: ['100/day', '100/month'] }
  const f = new Reserver({}, daily)
  f.take('k', 5)
  f.do(setKeyed('q', { allowances: ['100/month'] }))
  const reserved = f.reserve(8)
  f.do(setKeyed('q', daily))
  f.take('k', 4)
  const used = () => f.machine.usageOf(f.item('k')).map((window) => window.used)
  f.pass(1_000)
  t.same(used(), [9, 9])
  f.settle(reserved, 3)
  t.same(used(), [9, 12])
})

t.test('an expiry does not forget a later take that has the same fingerprint', async (t) => {
  const f = new Reserver({ retentionMs: 1_000 })
  f.reserve(1, 1_500, 7)
  f.pass(1_100)
  const { reservation } = f.reserve(1, 5_000, 7)
  f.pass(400)
  t.match(f.reserve(1, 5_000, 7), { replayed: true, reservation })
})

t.test("expiring tokens are those of the key's current window, in the order of expiry", async (t) => {
  const f = new Reserver({ reservationReadsMax: 4 })
  t.same(f.expiring(), [])
  f.reserve(1, MONTH_MS + 500)
  f.pass(MONTH_MS)
  f.reserve(2, 600)
  f.do(adjust('reset', f.item('k', 0)))
  f.reserve(3, 9_000)
  f.reserve(1, 10_000)
  f.reserve(1, 1_000, 0, 'k 1')
  f.reserve(1, 1_000, 0, 'l')
  t.same(
    [f.expiring(), f.expiring('k 1')],
    [
      [
        [9_000, 3],
        [10_000, 1],
      ],
      [[1_000, 1]],
    ],
  )
  f.reserve(2, 11_000)
  f.reserve(2, 12_000)
  t.same(f.expiring().at(-1), [11_000, 4], 'beyond the limit, the rest returns no earlier than the next')
})

t.test('one entry expires a bounded number', async (t) => {
  const f = new Reserver({ sweepPerEntryMax: 2 })
  for (let count = 0; count < 3; count++) f.reserve(1)
  t.same([f.at(f.nowMs + 1_000).moreDue, f.used('k')], [true, 1])
  t.same([f.at(f.nowMs + 1_000).moreDue, f.used('k')], [false, 0])
})

t.test('in any order of events, each month bills the settled costs under the plans of their takes', async (t) =>
  checkHistories(t, scaled(100), (seed) => {
    const draw = seededDraw(seed)
    const below = (count: number): number => Math.floor(draw() * count)
    const large = { allowances: ['1000000/month', '1000000/week'] }
    const f = new Reserver(
      { usageMonthsMax: 999, subscriptionMonthsMax: 999 },
      { ...large, plans: { pro: large, team: large } },
    )
    const open: { readonly reserved: UsageOutcome; readonly account: string }[] = []
    const owed = new Map<string, number>()
    const owe = (account: string, tokens: number) => tokens > 0 && owed.set(account, (owed.get(account) ?? 0) + tokens)
    const accountOf = ({ usage }: UsageOutcome) => `${usage.at(-1)!.startMs} ${f.machine.keyPlan('q', 'k')}`
    const anyPlan = () => [null, 'pro', 'team'][below(3)] ?? null
    const steps = [
      () => f.pass(below(2_000)),
      () => f.assign(anyPlan()),
      () => f.do(adjust('reset', f.item('k', 0))),
      () => below(4) === 0 && f.do(subscribe({ ...f.item('k', 0), plan: anyPlan() }, f.dateMs)),
      () => f.reload(),
      () => owe(accountOf(f.outcome(take([f.item('k', 5)]))), 5),
      () => {
        const reserved = f.reserve(1 + below(9), 1_000 + below(4_000))
        open.push({ reserved, account: accountOf(reserved) })
      },
      () => {
        const [actual, [one]] = [below(12), open.splice(below(open.length + 1), 1)]
        if (one === undefined) return
        f.settle(one.reserved, actual)
        owe(one.account, actual)
      },
    ]
    for (let step = 0; step < 120; step++) {
      steps[Math.min(below(10), 6 + below(2))]!()
      f.pass(1 + below(3))
    }
    f.pass(5_000)
    const query = {
      window: 'current',
      per: 'month',
      after: null,
      limit: 9,
      endedSinceMs: 0,
      atMs: 2 * EPOCH_MS,
    } as const
    const billed = new Map<string, number>()
    for (const row of f.machine.listUsage('q', query).usage) {
      checkAmounts(row)
      // Nothing is reserved any more, so all tokens are billable.
      deepStrictEqual([row.reserved, row.clearedReserved], [0, 0])
      for (const { plan, used, cleared } of row.plans) billed.set(`${row.startMs} ${plan}`, used + cleared)
    }
    deepStrictEqual(billed, owed)
  }),
)
