import t from '#tap'
import { checkAllowances } from './allowance-checker.js'
import type { RecordedReport, RecordedTake } from './allowance-history.js'

const START_MS = Date.UTC(2026, 5, 10)
const SKEW_MS = 1_000
const at = (seconds: number): number => START_MS + 1_000 * seconds

/** Its allowances are 10 a minute and 24 a month. */
const QUOTA = 'allowance/plain'

function take(seconds: number, tokens: number, more: Partial<RecordedTake> = {}): RecordedTake {
  const times = { fromMs: at(seconds), toMs: at(seconds + 1) }
  return { quota: QUOTA, key: 'k', plan: null, tokens, outcome: 'admitted', ...times, ...more }
}

/** A report of the first minute and its month. */
function report(seconds: number, used: number, more: Partial<RecordedReport> = {}): RecordedReport {
  const minute = { key: 'k', per: 'minute', startMs: START_MS, used } as const
  const rows = used === 0 ? [] : [minute, { ...minute, per: 'month', startMs: Date.UTC(2026, 5) } as const]
  return { quota: QUOTA, window: 'current', fromMs: at(seconds), toMs: at(seconds + 1), isFinal: false, rows, ...more }
}

const check = (takes: RecordedTake[], ...reports: RecordedReport[]) => checkAllowances({ takes, reports }, SKEW_MS)
const violations = (takes: RecordedTake[]) => check(takes).violations
/** The usage from 0 to 10 that a report at second 20 may show. */
const accepted = (takes: RecordedTake[], more: Partial<RecordedReport> = {}): number[] =>
  Array.from({ length: 11 }, (_, used) => used).filter((used) => !check(takes, report(20, used, more)).violations[0])

t.test('no window admits more than its allowance', async (t) => {
  t.same(violations([take(5, 6), take(10, 4), take(70, 10), take(20, 9, { key: 'other' })]), [])
  t.match(violations([take(5, 6), take(10, 5)]), [/k of allowance\/plain in the minute .* admitted 11 tokens of 10/])
  t.match(violations([take(5, 10), take(70, 10), take(130, 5)]), [/in the month .* admitted 25 tokens of 24/])
  t.same(violations([take(5, 10), take(10, 5, { outcome: 'unknown' }), take(10, 5, { outcome: 'denied' })]), [])
})

t.test('a take near a boundary belongs to either window, unless it is dated', async (t) => {
  t.same(violations([take(5, 10), take(58.5, 1)]), [])
  t.same(violations([take(5, 10), take(58.5, 1, { takenAtMs: at(60) })]), [])
  t.match(violations([take(5, 10), take(58.5, 1, { takenAtMs: at(59) })]), [/admitted 11 tokens/])
  for (const seconds of [3.9, 7.1, 365 * 86_400])
    t.match(violations([take(5, 1, { takenAtMs: at(seconds) })]), [/is dated/])
})

t.test('a refund makes room, and a key that switches plans gets each at most once', async (t) => {
  const settle = { tokens: -2, fromMs: at(7), toMs: null }
  t.same(violations([take(5, 10, { settle }), take(10, 2)]), [])
  t.match(violations([take(5, 10, { settle }), take(10, 3)]), [/admitted 11 tokens/])
  const under = (plan: string | null, tokens: number) => take(5, tokens, { quota: 'allowance/plans', plan })
  t.same(violations([under(null, 8), under('pro', 8)]), [])
  t.match(violations([under(null, 8), under('pro', 9)]), [/admitted 17 tokens of 16/])
  t.match(violations([under(null, 9), under('pro', 1)]), [/admitted 9 tokens of 8/])
})

t.test('a report shows what was acknowledged, and may show what is unknown or in flight', async (t) => {
  t.same(accepted([take(5, 3), take(30, 2)]), [3])
  t.same(accepted([take(5, 3), take(19.5, 1)]), [3, 4])
  t.same(accepted([take(5, 3), take(6, 1, { outcome: 'unknown' }), take(30, 2, { outcome: 'unknown' })]), [3, 4])
  t.same(accepted([take(5, 1, { outcome: 'denied' }), take(20, 1, { outcome: 'failed' })]), [0])
  t.same(accepted([take(5, 1, { outcome: 'withdrawn' })]), [0, 1])
  t.same(accepted([take(5, 1, { outcome: 'withdrawn' })], { isFinal: true }), [0])
  t.same(accepted([take(5, 3, { settle: { tokens: -2, fromMs: at(7), toMs: at(8) } })]), [1])
  t.same(accepted([take(5, 3, { settle: { tokens: 1, fromMs: at(7), toMs: null } })]), [3, 4])
})

t.test('a report shows the windows of its own time', async (t) => {
  const { rows } = report(0, 3)
  const minute = { rows: rows.slice(0, 1) }
  t.same(check([take(5, 3)], report(70, 3, { ...minute, window: 'previous' })).violations, [])
  t.match(check([take(5, 3)], report(70, 0, { window: 'previous' })).violations, [/with 0 tokens, not 3 to 3/])
  t.match(check([take(5, 3)], report(70, 3)).violations, [/in the minute .* as current/])
})

t.test('counts what a history has exercised', async (t) => {
  const settle = { tokens: 0, fromMs: at(72), toMs: at(73) }
  const others = [take(30, 1, { outcome: 'denied' }), take(30, 1, { outcome: 'unknown' })]
  t.same(check([take(5, 10), take(70, 1, { settle }), ...others], report(20, 10)), {
    violations: [],
    counts: { admitted: 2, denied: 1, unknown: 1, settled: 1, exhausted: 1, turned: 1, exact: 2 },
  })
})
