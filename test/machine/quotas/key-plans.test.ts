/** Per-key plan overrides are replicated, limited in number, and deleted with their quota. */
import { type KeyPlanSet, OK, OP, type RequestToken } from '@leasehold/protocol'
import t from 'tap'
import { codeOf, reloaded, request, stored } from '../driver.js'
import { per, QuotaWorld, remove, set, specOf } from './fixture.js'

const PLAN = { bandwidths: [per(5, 1_000, 5)] }
const KEYED = specOf([per(1, 1_000, 1)], { perKey: true, plans: { free: PLAN, pro: PLAN } })

const give = (key: string, plan: string | null, name = 'q', token: RequestToken | null = null): KeyPlanSet => {
  return { op: OP.keyPlanSet, principal: 'operator', name, key, plan, request: token }
}

t.test(
  'an override lasts until it is replaced or cleared, or its quota is deleted or stops being per-key',
  async (t) => {
    const w = new QuotaWorld()
    w.do(set('q', KEYED))
    w.do(set('r', KEYED))
    for (const [key, plan] of [
      ['a b', 'free'],
      ['a b', 'pro'],
      ['c', 'free'],
      ['c', null],
      ['none', null],
    ] as const)
      t.equal(w.do(give(key, plan)).code, OK)
    w.do(give('a b', 'free', 'r'))
    const plans = (machine = w.machine) => [
      machine.keyPlan('q', 'a b'),
      machine.keyPlan('q', 'c'),
      machine.keyPlan('r', 'a b'),
    ]
    t.same(plans(), ['pro', null, 'free'])
    const copy = reloaded(w.machine)
    t.same([plans(copy), stored(copy)], [plans(), stored(w.machine)])
    w.do(set('q', { ...KEYED, perKey: false, plans: {} }))
    t.same(plans(), [null, null, 'free'])
    w.do(remove('r'))
    t.same(plans(), [null, null, null])
    w.do(remove('q'))
  },
)

t.test('a change of override executes once and emits an event with its key; a no-op emits none', async (t) => {
  const w = new QuotaWorld()
  w.do(set('q', KEYED))
  const { events } = w.at(w.nowMs, give('k', 'pro', 'q', request(1)))
  t.match(events, [{ type: 'quotaSet', name: 'q', holder: 'k', token: 1, principal: 'operator' }])
  t.same(w.at(w.nowMs, give('k', 'pro')).events, [])
  w.do(give('k', null))
  t.same(w.do(give('k', 'pro', 'q', request(1))).fields, [1, true])
  t.equal(w.machine.keyPlan('q', 'k'), null)
  t.equal(w.do(give('k', 'free', 'q', request(1))).code, codeOf('IDEMPOTENCY_MISMATCH'))
})

t.test('an override is rejected for a missing quota or plan, a shared quota, or at the limit', async (t) => {
  const w = new QuotaWorld({ keyPlansMax: 1 })
  w.do(set('q', KEYED))
  w.do(set('plain', specOf([per(1, 1_000, 1)])))
  const codes = [give('k', 'pro', 'x'), give('k', 'pro', 'plain'), give('k', 'gold')].map((one) => w.do(one).code)
  t.same(codes, [codeOf('QUOTA_NOT_FOUND'), codeOf('QUOTA_CONFLICT'), codeOf('QUOTA_CONFLICT')])
  t.equal(w.do(give('k', 'pro')).code, OK)
  t.equal(w.do(give('l', 'pro')).code, codeOf('LIMIT_REACHED'))
  t.equal(w.do(give('k', 'free')).code, OK, 'an existing override can still be changed')
})
