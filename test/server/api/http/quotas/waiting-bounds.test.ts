/** However many takes wait, a member's reports and metrics stay small, and reading them rarely scans the takes. */
import { type ActivityQuery, QUOTA_LIMITS as L, QuotaActivity, type Waiting } from '@leasehold/server/quota'
import { waitingMetrics } from '#server/api/http/observability/quota-metrics.js'
import t from '#tap'

const NOW_MS = 200_000

function start(entries: readonly Waiting[]) {
  const counts = { scans: 0 }
  const activity = new QuotaActivity(new Uint8Array(16), undefined, undefined, (quota) => {
    counts.scans++
    return quota === undefined ? entries : entries.filter((entry) => entry.quota === quota)
  })
  const report = (query: ActivityQuery, nowMs = NOW_MS) => activity.report({ ...query, waiting: true }, nowMs, nowMs)
  return { activity, counts, report }
}

const keysOf = (key: string | null): ActivityQuery => ({ kind: 'keys', quota: 'q', key })
/** The keys are in no order of age. `k0` is the oldest, and `k1` is not among the 1,000 oldest. */
const manyKeys = Array.from({ length: 100_000 }, (_, at) => ({
  quota: 'q',
  key: `k${at}`,
  takes: at === 1 ? 9 : 1,
  sinceMs: (at * 7_919) % 100_000,
}))

t.test('of 100,000 keys, those that wait longest are listed, and the total and any one key are exact', async (t) => {
  const { report } = start(manyKeys)
  const { quotas, keys, keyError } = report(keysOf(null)).waiting!
  t.strictSame([quotas, keys![0], keyError], [[['q', 100_008, NOW_MS]], ['k0', 1, NOW_MS], 9])
  t.strictSame(
    keys!.map(([, , longestMs]) => NOW_MS - longestMs),
    Array.from({ length: 1_000 }, (_, at) => at),
  )
  t.strictSame(report(keysOf('k1')).waiting, { quotas, keys: [['k1', 9, NOW_MS - 7_919]], keyError: 0 })
  t.strictSame(report(keysOf('none')).waiting, { quotas, keys: [], keyError: 0 })
})

t.test('polls share one scan of all quotas and one of each viewed quota per second', async (t) => {
  const { counts, report } = start(manyKeys.slice(0, 10))
  const queries: ActivityQuery[] = [
    { kind: 'denied', prefixes: [''] },
    { kind: 'series', quota: 'q' },
    ...[null, 'k1', 'none'].map(keysOf),
  ]
  for (let ms = 0; ms < 3_000; ms += 100) for (const query of queries) report(query, NOW_MS + ms)
  t.equal(counts.scans, 6)
})

t.test('denials and waiting takes share the size of a report, and a member that does not ask gets none', async (t) => {
  const long = (at: number, fill: string) => `${at}`.padEnd(255, fill)
  const entries = Array.from({ length: 300 }, (_, at) => [
    { quota: 'q', key: long(at, '\u0001'), takes: 1, sinceMs: 0 },
    { quota: long(at, 'q'), key: null, takes: 1, sinceMs: 0 },
  ]).flat()
  const { activity, report } = start(entries)
  for (const { quota, key } of entries) activity.countDenial({ quota, key, cost: 1 }, false, NOW_MS)
  for (const [query, rows] of [
    [keysOf(null), 'keys'],
    [{ kind: 'denied', prefixes: [''] }, 'quotas'],
  ] as const) {
    const full = report(query)
    t.ok(full[rows]!.length > 10 && full.waiting![rows]!.length > 10, `${rows}: both are listed`)
    t.ok(JSON.stringify(full).length < L.activityReportBytesMax + 400, `${rows}: the size`)
    t.equal(activity.report(query, NOW_MS, NOW_MS).waiting, undefined)
  }
  const quotas = Array.from({ length: 100 }, (_, at) => long(at, 'q'))
  const page = report({ kind: 'counts', quotas })
  t.strictSame([page.quotas.length, page.waiting!.quotas.length], [100, 100], 'a page of the list is whole')
  t.ok(JSON.stringify(page).length < 56 * 1_024, 'and leaves room in an answer of 64 KiB')
})

t.test('metrics name the 100 quotas with the longest waits, and none that the caller may not read', async (t) => {
  const { activity } = start(
    Array.from({ length: 500 }, (_, at) => ({ quota: `q${at}`, key: null, takes: 2, sinceMs: 500 - at })),
  )
  const rows = waitingMetrics(activity.waiting.byQuota(1_000).values(), (name) => name !== 'q499')
  t.strictSame([rows.length, rows[0], rows.at(-1)], [101, ['q498', 2, 998], ['(other)', 800, 999]])
})
