/** The totals of takes never decrease, whatever happens to the recent counts, and only some quotas are named. */
import { LIMITS } from '@leasehold/protocol'
import { QUOTA_LIMITS as L, NO_TAKES, QuotaActivity } from '@leasehold/server/quota'
import { takeMetrics } from '#server/api/http/observability/quota-metrics.js'
import t from '#tap'

const HOUR_MS = 3_600_000
const denials = (denied: number) => ({ ...NO_TAKES, denied })

function start() {
  /** The version that created each quota, if not 0. A deleted one has -1. */
  const made = new Map<string, number>()
  const activity = new QuotaActivity(new Uint8Array(16), (name) => made.get(name) ?? 0)
  const deny = (quota: string, nowMs: number, takes = 1) =>
    activity.countDenial({ quota, key: null, cost: 1 }, false, nowMs, takes)
  return { made, activity, deny }
}

t.test('totals stay exact across steps and idle hours, beyond the precision of the ring', async (t) => {
  const { activity, deny } = start()
  for (const [at, nowMs] of [0, 5_000, 330_000, HOUR_MS, 9 * HOUR_MS].entries()) {
    deny('q', nowMs, 9_000_001)
    const { all, quotas } = activity.totals(nowMs)
    t.same([all, quotas.get('q')], Array(2).fill(denials((at + 1) * 9_000_001)))
  }
})

t.test('a deleted quota stays in the total, but loses its name and its memory', async (t) => {
  const { made, activity, deny } = start()
  deny('idle', 0)
  for (const quota of ['busy', 'recreated']) deny(quota, HOUR_MS)
  made.set('idle', -1).set('busy', -1).set('recreated', 7)
  deny('recreated', HOUR_MS + 1)
  const { all, quotas, recent } = activity.totals(HOUR_MS + 1)
  t.same([all, [...quotas], recent], [denials(4), [['recreated', denials(2)]], ['recreated']])
  t.equal(activity.sizeAt(2 * HOUR_MS), 1)
  made.set('recreated', -1)
  t.same([activity.sizeAt(3 * HOUR_MS), activity.totals(3 * HOUR_MS).all], [0, denials(4)])
})

t.test('a full table loses no take, and the 100 most denied readable quotas are named', async (t) => {
  const { made, activity, deny } = start()
  const count = L.activityQuotasMax + 5
  for (let at = 1; at <= count; at++) {
    deny(`q${at}`, 0, at)
    if (at > LIMITS.quotasMax) made.set(`q${at}`, -1)
  }
  const named = (mayRead: (name: string) => boolean) => takeMetrics(activity.totals(0), [{ name: 'new' }], mayRead)
  const { all, quotas } = named((name) => name !== 'q10000')
  t.same([all, quotas.size, [...quotas][0]], [denials((count * (count + 1)) / 2), 100, ['q9999', denials(9_999)]])
  t.same(Object.fromEntries(named((name) => name === 'q1' || name === 'new').quotas), { q1: denials(1), new: NO_TAKES })
})
