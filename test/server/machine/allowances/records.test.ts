/** Usage as a record to invoice from: plans, estimates, resets, new anchors, and what outlives a quota. */
import {
  type Command,
  checkQuotaSpec,
  FOUND_ESTIMATE_FORMAT,
  KEPT_SETTINGS_FORMAT,
  OK,
  OP,
  OVERTAKEN_SKEW_FORMAT,
  QUOTA_DELETED,
  USAGE_RECORD_FORMAT,
  type UsageItem,
  type UsageTake,
} from '@leasehold/protocol'
import { Machine, type MachineLimits } from '@leasehold/server/machine'
import t from '#tap'
import { codeOf, register, request } from '../driver.js'
import { remove, set } from '../quotas/fixture.js'
import { AllowanceFixture, adjust, EPOCH_MS, MONTH_MS, setAnchor, setKeyed, subscribe, take } from './fixture.js'

const MONTHLY = { allowances: ['100/month'] }
const SPEC = { ...MONTHLY, plans: { free: MONTHLY, pro: MONTHLY, team: MONTHLY } }
const DAILY = { allowances: ['100/day', '100/month'] }
const PRUNE = { ...remove('q'), keepUsage: true }

const assign = (key: string, plan: string | null, name = 'q'): Command => ({
  op: OP.keyPlanSet,
  principal: 'operator',
  name,
  key,
  plan,
  request: null,
})

/** Its methods work on the key `a`. */
class Records extends AllowanceFixture {
  constructor(limits: Partial<MachineLimits> = {}, format = USAGE_RECORD_FORMAT) {
    super(limits, ['n1'], format)
    this.do(setKeyed('q', SPEC))
  }

  /** Takes an estimate, and returns a function that settles it. */
  reserve(tokens: number, more: Partial<UsageItem> = {}): (actual: number, named?: string) => void {
    const item = { ...this.item('a', tokens), ...more }
    const takenAtMs = this.outcome(take([item], { estimate: true })).atMs
    return (actual, named) => {
      const change = { ...item, plan: named ?? null, tokens: actual - tokens }
      this.outcome(adjust('settle', change, { takenAtMs, estimate: tokens }))
    }
  }

  takeUnder(plan: string, tokens: number): void {
    this.outcome(take([{ ...this.item('a', tokens), plan }]))
  }

  reset(): void {
    this.outcome(adjust('reset', this.item('a', 0)))
  }

  /** Each plan's `used/reserved cleared/clearedReserved` in the month, after a restart. */
  plans(window: 'current' | 'previous' = 'current'): string[] {
    this.reload()
    const { plans = [] } = this.page(window).usage.find(({ key, per }) => key === 'a' && per === 'month') ?? {}
    return plans.map((one) => `${one.plan} ${one.used}/${one.reserved} ${one.cleared}/${one.clearedReserved}`)
  }

  assigned(name = 'q'): string[] {
    const { assignments } = this.machine.listAssignments({ name, after: null, limit: 100 })
    return assignments.map(({ key, plan, anchor }) => `${key} ${plan} ${anchor}`)
  }

  rows(table: string): number {
    return this.machine.tables.find(({ name }) => name === table)!.size
  }
}

t.test('an ended month reports the plans of its takes, and a current one the assigned plan', async (t) => {
  const f = new Records()
  f.takeUnder('pro', 1)
  f.takeUnder('free', 2)
  f.takeUnder('pro', 4)
  f.do(assign('a', 'team'))
  t.equal(f.page('current').usage[0]!.plan, 'team')
  f.pass(MONTH_MS)
  t.strictSame(f.plans('previous'), ['free 2/0 0/0', 'pro 5/0 0/0'])
  t.match(f.page('previous').usage, [{ plan: 'pro', used: 7 }])
})

t.test('a month that was opened before the upgrade reports the assigned plan, and the next one its own', async (t) => {
  const f = new Records({}, USAGE_RECORD_FORMAT - 1)
  f.takeUnder('free', 1)
  f.do(register('n1', undefined, USAGE_RECORD_FORMAT))
  f.takeUnder('pro', 2)
  f.pass(MONTH_MS)
  f.takeUnder('pro', 4)
  f.do(assign('a', 'team'))
  t.strictSame([f.plans('previous'), f.plans()], [['team 3/0 0/0'], ['pro 4/0 0/0']])
})

t.test('a settle from before a reset corrects what was cleared, also within one millisecond', async (t) => {
  const f = new Records()
  const before = f.reserve(10, { atMs: f.dateMs + 50 })
  f.reset()
  const after = f.reserve(20)
  t.strictSame(f.plans(), ['null 20/20 10/10'])
  before(3)
  t.strictSame(f.plans(), ['null 20/20 3/0'])
  after(25)
  t.strictSame(f.plans(), ['null 25/0 3/0'])
})

t.test('a settle goes to the plan of its take, whatever is assigned by then', async (t) => {
  const f = new Records()
  const settles = ['free', 'pro', 'free'].map((plan) => {
    f.do(assign('a', plan))
    return f.reserve(10)
  })
  f.do(assign('a', 'team'))
  for (const [at, settle] of settles.entries()) settle(2 ** at)
  t.strictSame(f.plans(), ['pro 2/0 0/0', 'free 5/0 0/0'])
})

t.test('takes may alternate between named plans any number of times', async (t) => {
  const f = new Records({ usagePlanChangesMax: 2 })
  f.do(assign('a', 'team'))
  const first = f.reserve(3)
  f.do(assign('a', null))
  const plans = Array.from({ length: 20 }, (_, n) => (n % 2 === 0 ? 'free' : 'pro'))
  f.takeUnder('free', 1)
  f.takeUnder('pro', 1)
  const settles = plans.map((plan) => f.reserve(2, { plan }))
  for (const [at, settle] of settles.entries()) settle(at % 2, plans[at])
  first(7, 'team')
  t.strictSame(f.plans(), ['team 7/0 0/0', 'free 1/0 0/0', 'pro 11/0 0/0'])
})

t.test('beyond the maximum of plans, takes count under the latest one', async (t) => {
  const f = new Records({ usagePlansMax: 2 })
  f.takeUnder('free', 1)
  f.takeUnder('pro', 2)
  f.reserve(10, { plan: 'team' })(4, 'team')
  t.strictSame(f.plans(), ['free 1/0 0/0', 'pro 6/0 0/0'])
})

t.test('a refund that names no take lowers the latest plan first, and nothing that was cleared', async (t) => {
  const f = new Records()
  f.takeUnder('free', 9)
  f.reset()
  f.takeUnder('free', 5)
  f.takeUnder('pro', 2)
  f.outcome(adjust('settle', f.item('a', -3)))
  t.strictSame(f.plans(), ['free 4/0 9/0'])
})

t.test('a take is dated again if a reset in a later window has overtaken it', async (t) => {
  const outcomeAfter = (delayMs: number, overtake: (f: Records) => void, clockMs = delayMs) => {
    const f = new Records()
    f.do(setKeyed('q', { allowances: ['100/minute', '100/month'], plans: { pro: DAILY } }))
    const late = take([f.item('a')])
    f.dateMs += delayMs
    f.take('a')
    overtake(f)
    f.dateMs = EPOCH_MS + clockMs
    return f.outcome(late).outcome
  }
  const reset = (f: Records) => f.reset()
  t.equal(outcomeAfter(998, reset, 1_000), 'done', 'one date is left')
  t.equal(outcomeAfter(999, reset, 1_000), 'outdated')
  t.equal(outcomeAfter(1_000, reset, 999), 'done', 'a new date would be in the same window')
  t.equal(
    outcomeAfter(1_000, (f) => f.do(assign('a', 'pro'))),
    'outdated',
    'and so is one that changes the plan',
  )
  t.equal(
    outcomeAfter(1_000, () => {}),
    'done',
  )
})

t.test("a take that a subscription has overtaken is dated again, although the leader's clock is behind", async (t) => {
  function outcomeAt(behindMs: number, format = OVERTAKEN_SKEW_FORMAT): string {
    const f = new Records({}, format)
    f.do(setKeyed('q', DAILY))
    f.take('a')
    const { endMs } = f.item('a').windows.find(({ per }) => per === 'day')!
    f.dateMs = endMs + 2
    t.equal(f.outcome(subscribe(f.item('a'), 1)).outcome, 'done')
    f.dateMs = endMs - 1
    const late = take([f.item('a')])
    f.dateMs = endMs - behindMs
    return f.outcome(late).outcome
  }
  for (const behindMs of [0, 1, 500]) t.equal(outcomeAt(behindMs), 'outdated', 'or its settle would miss the new month')
  t.equal(outcomeAt(501), 'done', 'wrong clocks do not hold it up')
  t.equal(outcomeAt(1, OVERTAKEN_SKEW_FORMAT - 1), 'done', 'format 9 replays as it was written')
})

t.test('after a change of the time zone, a take is overtaken at the end of its own window', async (t) => {
  const f = new Records()
  f.do(setKeyed('q', DAILY))
  f.take('a')
  f.do(setKeyed('q', { ...DAILY, timeZone: 'Asia/Tokyo' }))
  f.pass(MONTH_MS / 4 - 1)
  const late = take([f.item('a')])
  f.pass(2)
  f.take('a')
  f.reset()
  t.equal(f.outcome(late).outcome, 'outdated')
})

t.test(
  "an estimate that shares a window's last date with a change of plan is refunded under its own plan",
  async (t) => {
    const plansAfter = (format: number): string[] => {
      const f = new Records({}, format)
      f.dateMs = f.item('a').windows[0]!.endMs - 1
      f.takeUnder('free', 5)
      f.reserve(2, { plan: 'pro' })(0, 'pro')
      return f.plans()
    }
    t.strictSame(plansAfter(FOUND_ESTIMATE_FORMAT), ['free 5/0 0/0'])
    t.strictSame(
      plansAfter(FOUND_ESTIMATE_FORMAT - 1),
      ['free 3/0 0/0', 'pro 2/2 0/0'],
      'an older log replays unchanged',
    )
  },
)

t.test('a settle whose plan is no longer known goes to the latest one', async (t) => {
  const f = new Records({ usagePlanChangesMax: 1 })
  f.do(assign('a', 'team'))
  const settle = f.reserve(1)
  for (const plan of ['free', 'pro']) {
    f.do(assign('a', plan))
    f.take('a', 10)
  }
  settle(3)
  t.strictSame(f.plans(), ['team 1/1 0/0', 'free 10/0 0/0', 'pro 12/0 0/0'])
})

t.test('only the last abandoned attempt of a take is refunded, and a later one is charged again', async (t) => {
  const f = new Records()
  const first: UsageTake = take([f.item('a', 4)], { id: 7, check: 7 })
  const abandon = () => f.outcome(adjust('settle', f.item('a', -4), { takenAtMs: f.dateMs, takeId: 7, takeCheck: 7 }))
  f.take('a', 10)
  t.equal(abandon().outcome, 'superseded', 'it has not been charged')
  f.outcome(first)
  f.outcome(first)
  t.strictSame([abandon().outcome, f.used('a')], ['superseded', 14])
  t.strictSame([abandon().outcome, f.used('a')], ['done', 10])
  t.strictSame([abandon().outcome, f.used('a')], ['superseded', 10])
  t.strictSame([f.outcome(first).replayed, f.used('a')], [false, 14])
})

t.test("a key's current usage has a row for each period, also before its first take", async (t) => {
  const f = new Records()
  f.take('a', 3)
  f.do(setKeyed('q', { ...SPEC, ...DAILY }))
  f.do(assign('a', 'pro'))
  const none = { key: 'a', startMs: EPOCH_MS, granted: 0, plan: 'pro', reserved: 0, cleared: 0, clearedReserved: 0 }
  const taken = { plan: null, used: 3, reserved: 0, cleared: 0, clearedReserved: 0 }
  t.strictSame(f.machine.currentUsage(f.item('a')), [
    { ...none, per: 'day', endMs: EPOCH_MS + MONTH_MS / 4, used: 0, plans: [] },
    { ...none, per: 'month', endMs: EPOCH_MS + MONTH_MS, used: 3, plans: [taken] },
  ])
})

t.test('the month after a new anchor ends on that anchor, however soon', async (t) => {
  for (let anchor = 2; anchor <= 31; anchor++) {
    const f = new Records()
    f.take('a')
    f.do(setAnchor('q', 'a', anchor))
    f.reload()
    f.pass(MONTH_MS)
    const { startMs, endMs } = f.outcome(take([f.item('a')])).usage[0]!
    t.strictSame([startMs, endMs - startMs], [EPOCH_MS + MONTH_MS, 500 * (anchor - 1)])
  }
})

t.test('an ended month stays readable, however many short ones follow it', async (t) => {
  const f = new Records({ usageWindowsPerPeriodMax: 2 })
  f.take('a')
  f.pass(MONTH_MS)
  for (let anchor = 2; anchor <= 5; anchor++, f.pass(500)) {
    f.do(setAnchor('q', 'a', anchor))
    f.take('a', anchor)
  }
  f.pass(10 * MONTH_MS)
  const query = { window: 'current', per: null, after: null, limit: 1, atMs: f.dateMs } as const
  const usedSince = (endedSinceMs: number) =>
    f.machine.listUsage('q', { ...query, endedSinceMs }).usage.map(({ used }) => used)
  t.strictSame(usedSince(EPOCH_MS + MONTH_MS), [1, 2, 3, 4, 5])
  t.strictSame(usedSince(EPOCH_MS + MONTH_MS + 1), [2, 3, 4, 5])
})

function withCustomers(limits: Partial<MachineLimits> = {}): Records {
  const f = new Records(limits)
  f.at(f.nowMs, assign('a', 'pro'), assign('b', 'free'), setAnchor('q', 'c', 9))
  f.take('a', 5)
  return f
}
const CUSTOMERS = ['a pro null', 'b free null', 'c null 9']
const RECORDS = { usage: 1, plans: 2, anchors: 1 }

for (const [what, command] of [
  ['is deleted with keepUsage', PRUNE],
  ['is no longer per-key', set('q', checkQuotaSpec({ bandwidths: ['1/s'], allowances: [] }))],
] as const) {
  t.test(`usage, plans and anchors outlive a quota that ${what}, and apply again if it returns`, async (t) => {
    const f = withCustomers()
    const settle = f.reserve(10)
    t.equal(f.do(command).code, OK)
    settle(2)
    t.strictSame([f.plans(), f.assigned(), f.machine.keyRecords('q')], [['pro 7/0 0/0'], CUSTOMERS, RECORDS])
    f.do(setKeyed('q', SPEC))
    f.take('a')
    t.strictSame([f.plans(), f.assigned(), f.rows('leftovers')], [['pro 8/0 0/0'], CUSTOMERS, 0])
  })
}

const TOKYO = { ...SPEC, timeZone: 'Asia/Tokyo' }
const SHARED = set('q', checkQuotaSpec({ bandwidths: ['1/s'], allowances: [] }))
const RECREATE = { ...setKeyed('q', MONTHLY), keepPlans: true }

/** The time zone and the plans after these commands, of a quota in Tokyo that had usage and no assigned plan. */
function settingsAfter(commands: readonly (Command | number)[], format = KEPT_SETTINGS_FORMAT): string {
  const f = new Records({ usageKeptMs: 1_000 }, format)
  f.do(setKeyed('q', TOKYO))
  f.takeUnder('pro', 5)
  for (const command of commands) {
    if (typeof command === 'number') f.pass(command)
    else if (f.do(command).code !== OK) return 'rejected'
    f.reload()
  }
  const { timeZone = 'UTC', plans } = f.machine.quotaSpec('q')!
  return [timeZone, ...Object.keys(plans)].join(' ')
}

t.test('a quota that returns gets back the time zone and the plans that its set omits', async (t) => {
  t.equal(settingsAfter([PRUNE, RECREATE]), 'Asia/Tokyo free pro team')
  t.equal(settingsAfter([PRUNE, setKeyed('q', MONTHLY)]), 'Asia/Tokyo')
  t.equal(
    settingsAfter([PRUNE, { ...RECREATE, ...setKeyed('q', { ...MONTHLY, timeZone: 'UTC' }) }]),
    'UTC free pro team',
  )
  t.equal(settingsAfter([SHARED, RECREATE]), 'Asia/Tokyo', 'that set removed the plans')
  t.equal(settingsAfter([PRUNE, { ...SHARED, keepPlans: true }]), 'UTC', 'a shared quota has neither')
  t.equal(settingsAfter([PRUNE, SHARED, PRUNE, RECREATE]), 'Asia/Tokyo free pro team')
  t.equal(settingsAfter([PRUNE, remove('q'), RECREATE]), 'UTC', 'an erase removes them')
  t.equal(settingsAfter([PRUNE, 3 * MONTH_MS, RECREATE]), 'UTC', 'they go with the usage')
  t.equal(settingsAfter([3 * MONTH_MS, PRUNE, RECREATE]), 'UTC', 'a quota without records leaves nothing')
  t.equal(settingsAfter([PRUNE, RECREATE], KEPT_SETTINGS_FORMAT - 1), 'UTC')
})

t.test('the machine shows the kept settings until the quota returns', async (t) => {
  const f = new Records({}, KEPT_SETTINGS_FORMAT)
  f.at(f.nowMs, assign('a', 'pro'), PRUNE)
  t.strictSame(Object.keys(f.machine.keptSettings('q')!.plans), ['free', 'pro', 'team'])
  f.do(RECREATE)
  t.strictSame([f.machine.keptSettings('q'), f.machine.quotaSpec('q')!.timeZone], [undefined, undefined])
})

t.test('a delete reports what it kept or erased, and a plain one erases leftovers too', async (t) => {
  const f = withCustomers()
  const deleted = (command: Command) => {
    const { replies, events } = f.at(f.nowMs, command)
    return [QUOTA_DELETED.decode(replies[0]!.fields).records, events.map(({ change }) => change)]
  }
  t.strictSame(deleted(PRUNE), [RECORDS, [{ kind: 'kept', ...RECORDS }]])
  t.equal(f.do({ ...PRUNE, request: request(1, f.nowMs) }).code, codeOf('QUOTA_NOT_FOUND'))
  t.strictSame(deleted(remove('q')), [RECORDS, [{ kind: 'erased', ...RECORDS }]])
  t.strictSame([f.plans(), f.assigned(), f.machine.keyRecords('q')], [[], [], null])
  t.equal(f.do(remove('q')).code, codeOf('QUOTA_NOT_FOUND'))
})

t.test('leftovers go with the last window, in the same order after a restart', async (t) => {
  const f = withCustomers({ usageKeptMs: 1_000, sweepPerEntryMax: 1 })
  for (const name of ['s', 'r']) f.at(f.nowMs, setKeyed(name, SPEC), assign('a', 'pro', name), { ...PRUNE, name })
  f.do(PRUNE)
  f.reload()
  f.pass(1_004)
  t.strictSame([f.assigned('r'), f.assigned('s')], [['a pro null'], ['a pro null']])
  f.pass(1)
  t.strictSame([f.assigned('r'), f.assigned('s'), f.machine.keyRecords('s'), f.rows('leftovers')], [[], [], null, 2])
  f.do(set('q', checkQuotaSpec({ bandwidths: ['1/s'] })))
  f.do(PRUNE)
  f.pass(2 * MONTH_MS - 1_005)
  t.strictSame(f.assigned(), CUSTOMERS)
  f.pass(MONTH_MS / 10)
  t.strictSame(f.assigned(), [])
  while (f.at(f.nowMs).moreDue);
  t.strictSame(
    ['leftovers', 'keyplans', 'anchors', 'usage'].map((table) => f.rows(table)),
    [0, 0, 0, 0],
  )
})

t.test('a quota that is created again during the sweep of its old plans has none of them', async (t) => {
  const f = new Records({ assignmentsPerDeleteMax: 1, sweepPerEntryMax: 1 })
  f.at(f.nowMs, ...Array.from({ length: 10 }, (_, n) => assign(`k${n}`, 'pro')))
  f.do(remove('q'))
  t.strictSame([f.assigned(), f.rows('keyplans')], [[], 9])
  f.do(setKeyed('q', SPEC))
  t.strictSame([f.assigned(), f.rows('keyplans'), f.rows('leftovers')], [[], 0, 0])
})

t.test('the machine lists a page of assignments, and knows how much room it has left', async (t) => {
  const { machine } = withCustomers({ keyPlansMax: 5, keyAnchorsMax: 3 })
  t.strictSame(machine.listAssignments({ name: 'q', after: 'a', limit: 1 }), {
    assignments: [{ key: 'b', plan: 'free', anchor: null }],
    next: 'b',
  })
  t.match(machine.assignmentSizes, { plans: { keys: 2, left: 3 }, anchors: { keys: 1, left: 2 } })
})

t.test('stored details that do not fit their counter are rejected', async (t) => {
  const { tables } = new Machine()
  const load = (table: string, key: string, fields: unknown[]) =>
    tables.find(({ name }) => name === table)!.load(key, fields, 1)
  load('calendar', '1', ['q', 4, 0, 1, 2, 0, 0, 9, '', 1, 1])
  t.throws(() => load('usage', 'q a', [1, 5, 0, 'pro', 1]), /usage\/q a: unknown counter/)
  const withAmounts = (...amounts: number[]) => [1, 5, 0, 'pro', 0, 1, 1, 'pro', ...amounts, 0]
  for (const [at, amounts] of [
    [4, 0, 0, 0],
    [5, 6, 0, 0],
    [5, 0, 1, 2],
  ].entries())
    t.throws(() => load('usage', `q b${at}`, withAmounts(...amounts)), /its amounts do not add up/)
  t.doesNotThrow(() => load('usage', 'q c', withAmounts(5, 5, 2, 2)))
})
