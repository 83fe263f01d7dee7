/** Usage in calendar windows: the promises that users rely on, and the sizes that random histories do not reach. */
import {
  checkQuotaSpec,
  LIMITS,
  OK,
  OP,
  OPERATIONS,
  PERIODS,
  pack,
  SERVED_FORMAT,
  USAGE_REVERSAL_FORMAT,
} from '@leasehold/protocol'
import { Machine, replaysKeyOf } from '@leasehold/server/machine'
import t from '#tap'
import { FakeDisk } from '../disk.js'
import { codeOf, reloaded, request, stored } from '../driver.js'
import { remove, set } from '../quotas/fixture.js'
import { AllowanceFixture, adjust, EPOCH_MS, MONTH_MS, reverse, setAnchor, setKeyed, take } from './fixture.js'

const keysOf = (count: number): string[] => Array.from({ length: count }, (_, n) => `k${(n * 7_919) % count}`)
const sizeOf = ({ machine }: AllowanceFixture, table: string) => machine.tables.find(({ name }) => name === table)!.size

t.test('a key gets its allowance once per window, and the previous window stays readable', async (t) => {
  const f = new AllowanceFixture()
  t.equal(f.machine.hasUsage('q', 'a'), false)
  t.strictSame([f.take('a', 7), f.take('a', 4), f.take('a', 3), f.take('a')], ['done', 'denied', 'done', 'denied'])
  t.equal(f.machine.hasUsage('q', 'a'), true)
  f.pass(MONTH_MS - 1)
  t.equal(f.take('a'), 'denied')
  f.pass(1)
  t.equal(f.take('a', 10), 'done')
  f.pass(MONTH_MS - 1)
  const first = { key: 'a', per: 'month', startMs: EPOCH_MS, endMs: EPOCH_MS + MONTH_MS, used: 10, granted: 0 }
  const amounts = { plan: null, used: 10, reserved: 0, cleared: 0, clearedReserved: 0 }
  t.strictSame(f.page('previous'), { usage: [{ ...first, ...amounts, plans: [amounts] }], next: null })
})

t.test('a window that was opened while the clocks were ahead lasts once its time has come', async (t) => {
  const f = new AllowanceFixture()
  f.dateMs += 1.5 * MONTH_MS
  f.take('early')
  f.dateMs = EPOCH_MS
  f.pass(MONTH_MS)
  t.equal(f.take('a', 10), 'done')
  f.pass(MONTH_MS - 1)
  t.equal(f.take('a'), 'denied')
  f.pass(MONTH_MS)
  t.strictSame(
    f.page('previous').usage.map(({ used }) => used),
    [10, 1],
  )
})

t.test(
  'before format 6, a new anchor applies from the end of the window, and never gives less than half of a month',
  async (t) => {
    for (let anchor = 1; anchor <= 31; anchor++) {
      const f = new AllowanceFixture()
      f.take('a', 10)
      f.do(setAnchor('q', 'a', anchor))
      f.pass(MONTH_MS - 1)
      const before = f.take('a')
      f.pass(1)
      const { startMs, endMs } = f.outcome(take([f.item('a')])).usage[0]!
      const lengthMs = 500 * (anchor - 1) + (anchor < 17 ? MONTH_MS : 0)
      t.strictSame([before, startMs, endMs - startMs], ['denied', EPOCH_MS + MONTH_MS, lengthMs])
    }
  },
)

t.test('a command whose windows do not contain its date is rejected, and changes nothing', async (t) => {
  const f = new AllowanceFixture()
  const item = f.item('a')
  const month = item.windows[0]!
  for (const windows of [
    [],
    [{ ...month, startMs: item.atMs + 1 }],
    [{ ...month, endMs: item.atMs }, month],
    [{ ...month, nextEndMs: item.atMs }],
  ]) {
    t.equal(f.do(take([item, { ...item, windows }])).code, codeOf('INTERNAL'))
    t.equal(f.do(adjust('grant', { ...item, windows })).code, codeOf('INTERNAL'))
  }
  t.strictSame(f.machine.usageSize, { keys: 0, bytes: 0 })
})

t.test('usage and extra tokens stay within what a row can store', async (t) => {
  const f = new AllowanceFixture()
  for (const kind of ['settle', 'settle', 'grant', 'grant'] as const)
    f.do(adjust(kind, f.item('a', Number.MAX_SAFE_INTEGER)))
  f.reload()
  const { used, granted } = f.page('current').usage[0]!
  t.strictSame([used, granted], [Number.MAX_SAFE_INTEGER, LIMITS.allowanceTokensMax])
})

t.test('resets, grants and anchors are history events, and takes and settles are not', async (t) => {
  const f = new AllowanceFixture()
  const item = f.item('a')
  const anchor = setAnchor('q', 'b', 2)
  const adjustments = [adjust('settle', item), adjust('reset', f.item('r', 0)), adjust('grant', f.item('g'))]
  t.strictSame(
    f.at(f.nowMs, take([item]), ...adjustments, anchor, anchor).events.map(({ holder }) => holder),
    ['r', 'g', 'b'],
  )
})

t.test('an anchor needs a per-key quota and room, and its retry is not executed again', async (t) => {
  const f = new AllowanceFixture({ keyAnchorsMax: 1 })
  f.do(set('shared', checkQuotaSpec({ bandwidths: ['1/s'] })))
  const first = { ...setAnchor('q', 'a', 5), request: request(1, f.nowMs) }
  const commands = [setAnchor('none', 'a', 5), setAnchor('shared', 'a', 5), first, setAnchor('q', 'b', 5)]
  t.strictSame(
    [...commands, setAnchor('q', 'a', 6), first].map((command) => f.do(command).code),
    [codeOf('QUOTA_NOT_FOUND'), codeOf('QUOTA_CONFLICT'), OK, codeOf('LIMIT_REACHED'), OK, OK],
  )
  t.equal(f.machine.keyAnchor('q', 'a'), 6)
})

t.test('a quota that is created again during the sweep of its old usage keeps only the new usage', async (t) => {
  const limits = { sweepPerEntryMax: 8 }
  const f = new AllowanceFixture(limits)
  const keys = keysOf(1_000)
  f.at(f.nowMs, ...keys.map((key) => take([f.item(key, 10)])))
  t.strictSame(
    f.page('current').usage.map(({ key }) => key),
    keys.toSorted(),
  )
  f.do(remove('q'))
  f.do(setKeyed('q', { allowances: ['10/month'] }))
  const disk = new FakeDisk()
  const kept = keys.filter((key) => key.startsWith('k1') || key.endsWith('999'))
  f.at(f.nowMs, ...kept.map((key) => take([f.item(key, 2)])))
  disk.checkpoint(f.machine)
  const restarted = disk.load(limits)
  let entries = 0
  for (let moreDue = true; moreDue; entries++) {
    const entry = f.entry(f.nowMs, [])
    moreDue = f.machine.apply(entry).moreDue
    restarted.apply(entry)
  }
  t.equal(entries, 30, 'each entry removes 32 counters')
  t.strictSame(stored(restarted), stored(f.machine))
  t.strictSame(
    f.page('current').usage.map(({ key, used }) => `${key} ${used}`),
    kept.toSorted().map((key) => `${key} 2`),
  )
  t.equal(reloaded(f.machine).usageSize.keys, kept.length)
  t.strictSame([f.take('k5'), f.used('k5')], ['done', 1], 'a key is found where a block was removed')
})

t.test('one step of the sweep reads a bounded number of keys', async (t) => {
  const f = new AllowanceFixture({ sweepPerEntryMax: 1 })
  f.take('z')
  f.pass(MONTH_MS)
  f.at(f.nowMs, ...keysOf(300).map((key) => take([f.item(key)])))
  f.nowMs += 1.1 * MONTH_MS
  t.strictSame(
    Array.from({ length: 5 }, () => f.at(f.nowMs).moreDue),
    [true, true, true, true, false],
  )
  t.equal(f.machine.usageSize.keys, 300)
})

t.test('the windows of a listing are those of its period and date that have not been dropped', async (t) => {
  const f = new AllowanceFixture()
  const listed = (window: 'current' | 'previous', per: 'week' | null, atMs = f.dateMs) =>
    f.machine.listedWindows('q', { window, per, atMs })
  t.strictSame(listed('current', null), [])
  f.do(setKeyed('q', { allowances: ['5/week', '10/month'] }))
  f.take('a')
  const [week, month] = listed('current', null)
  t.strictSame([listed('current', 'week'), listed('previous', null)], [[week], []])
  f.pass(MONTH_MS)
  t.strictSame([listed('current', null), listed('previous', null)], [[], [month]])
  t.strictSame(listed('current', null, EPOCH_MS), [week, month])
  f.do(remove('q'))
  t.strictSame(listed('previous', null), [])
})

t.test('the largest page fits a frame', async (t) => {
  const f = new AllowanceFixture()
  f.do(setKeyed('q', { allowances: PERIODS.map((per) => ({ tokens: 9, per })) }))
  const keys = keysOf(LIMITS.pageMax).map((key) => key.padEnd(LIMITS.quotaKeyBytesMax, 'x'))
  f.at(f.nowMs, ...keys.map((key) => take([f.item(key)])))
  const { usage, next } = f.page('current', null, LIMITS.pageMax)
  const rows = usage.map((row) => ({ ...row, plan: 'p'.repeat(LIMITS.nameBytesMax) }))
  t.ok(pack(OPERATIONS.quotaUsage.reply.encode({ usage: rows, next })).length < LIMITS.frameBytesMax)
  t.equal(next, usage.at(-1)!.key)
})

t.test('the newest takes are remembered, in a bounded table that a restart does not change', async (t) => {
  const f = new AllowanceFixture({ usageRequestsMax: 128 })
  f.do(setKeyed('q', { allowances: ['1000/month'] }))
  const fingerprints = Array.from({ length: 500 }, (_, n) => ({ id: 2 ** 53 - 1 - n, check: (n * 31) % 200 }))
  const remembered = () => fingerprints.filter((one) => f.machine.wasTaken(one))
  for (const [n, one] of fingerprints.entries()) {
    f.take('a', 1, one)
    if (n === 300) f.reload()
  }
  t.strictSame(remembered(), fingerprints.slice(320))
  f.reload()
  t.strictSame([remembered(), sizeOf(f, 'takes')], [fingerprints.slice(320), 3])
  t.equal(f.machine.wasTaken({ ...fingerprints[499]!, check: fingerprints[499]!.check + 128 }), false)
  const covers = (...ages: number[]) => ages.map((ageMs) => f.machine.remembersTakesFor(ageMs))
  f.take('a', 1, fingerprints[499])
  t.equal(f.used('a'), 500)
  f.pass(1_000)
  t.strictSame(covers(999, 2_000), [true, false], 'a full table covers only the time since its oldest block')
  f.pass(LIMITS.retentionMs - 1_000)
  t.equal(remembered().length, 180)
  f.pass(LIMITS.retentionMs / 10)
  t.strictSame([remembered(), sizeOf(f, 'takes')], [[], 0])
  t.strictSame(covers(LIMITS.retentionMs - 1, LIMITS.retentionMs), [true, false])
})

t.test('a repeated grant is ignored for a week', async (t) => {
  const f = new AllowanceFixture()
  const grant = () => f.at(f.nowMs, adjust('grant', f.item('g'), { id: 7, check: 7 })).events.length
  t.equal(grant(), 1)
  f.pass(LIMITS.grantRetentionMs)
  f.reload()
  t.equal(grant(), 0)
  f.pass(LIMITS.grantRetentionMs / 10)
  t.strictSame([sizeOf(f, 'grants'), grant()], [0, 1])
})

t.test('the windows that a listing reads are known until they are dropped', async (t) => {
  const f = new AllowanceFixture()
  const count = (window: 'current' | 'previous', per: 'day' | null, atMs: number) =>
    f.machine.listedWindows('q', { window, per, atMs }).length
  const atMs = f.dateMs
  t.equal(count('current', null, atMs), 0)
  f.take('a')
  t.strictSame([count('current', null, atMs), count('current', 'day', atMs), count('previous', null, atMs)], [1, 0, 0])
  t.strictSame([count('current', null, atMs + MONTH_MS), count('previous', null, atMs + MONTH_MS)], [0, 1])
  f.pass(3 * MONTH_MS)
  t.equal(count('current', null, atMs), 0)
})

t.test('a stored row of an unknown shape is rejected', async (t) => {
  const { tables } = new Machine()
  const load = (table: string, key: string, fields: unknown[]) =>
    tables.find(({ name }) => name === table)!.load(key, fields, 1)
  t.throws(() => load('calendar', '1', ['q', 5, 0, 1, 2, 0, 0, 9, '']), /calendar\/1: unknown period/)
  load('calendar', '1', ['q', 4, 0, 1, 2, 0, 0, 9, ''])
  t.throws(() => load('usage', 'q a', [2, 1, 0]), /usage\/q a: unknown window/)
  t.throws(() => load('usage', 'other a', [1, 1, 0]), /unknown window/)
  t.throws(() => load('usage', 'q a', [1, 1]), /should be an integer/)
  t.throws(() => load('takes', '1', [0, ...new Array(4 * 65).fill(1)]), /the end of the row/)
})

t.test('a reversal takes back the usage and the fingerprint of a take', async (t) => {
  const f = new AllowanceFixture()
  const first = take([f.item('k', 4)], { id: 7, check: 7, attempt: 2 })
  f.take('k', 1)
  f.outcome(first)
  for (const _ of [1, 2]) t.match(f.outcome(reverse(first)), { outcome: 'done', replayed: false })
  t.strictSame([f.used('k'), f.machine.wasTaken(first)], [1, false], 'once')
  t.equal(f.outcome({ ...first, attempt: 1 }).outcome, 'superseded')
  t.match(f.outcome(first), { outcome: 'done', replayed: false }, 'the same attempt may start over')
  t.equal(f.used('k'), 5)
})

t.test('a reversal leaves a take that was replayed to another attempt', async (t) => {
  const f = new AllowanceFixture({}, ['n1'], USAGE_REVERSAL_FORMAT)
  const first = take([f.item('k', 4)], { id: 7, check: 7 })
  f.outcome(first)
  for (const attempt of [2, 3]) t.match(f.outcome({ ...first, attempt }), { replayed: true })
  t.match(f.outcome(reverse(first)), { outcome: 'done', replayed: true, taken: 4 })
  t.strictSame([f.used('k'), f.machine.wasTaken(first)], [4, true])
})

t.test('abandoning the record of its replays lets a take be reversed, and never refunds it', async (t) => {
  const f = new AllowanceFixture({}, ['n1'], SERVED_FORMAT)
  const item = f.item('k', 4)
  const first = take([item], { id: 7, check: 7 })
  for (const attempt of [1, 2, 3]) f.outcome({ ...first, attempt })
  t.match(f.machine.recentTake(first), { state: 'charged', tokens: 4, takenAtMs: item.atMs, replays: 2 })
  const { id: takeId, check: takeCheck } = replaysKeyOf(first)
  const refund = { kind: 'settle', per: null, takenAtMs: item.atMs, item: { ...item, tokens: -4 } } as const
  for (const replays of [1, 0, 0]) {
    f.outcome({ op: OP.usageAdjust, principal: '', id: 0, check: 0, ...refund, takeId, takeCheck })
    t.match([f.machine.recentTake(first), f.used('k')], [{ state: 'charged', replays }, 4])
  }
  t.strictSame(
    [item.atMs, item.atMs + 1].map((atMs) => f.machine.periodsOfTake('q', 'k', atMs)),
    [item.windows.map(({ per }) => per), []],
  )
  f.outcome(reverse(first))
  t.strictSame([f.machine.recentTake(first), f.used('k')], [{ state: 'fenced', attempt: 1, isSettled: false }, 0])
})

t.test('a reversal changes the window of its take, and needs no fingerprint', async (t) => {
  const f = new AllowanceFixture()
  const first = take([f.item('k', 4)])
  f.outcome(first)
  f.pass(MONTH_MS)
  f.take('k', 2)
  f.outcome(reverse(first))
  t.strictSame([f.used('k'), f.page('previous').usage], [2, []])
})
