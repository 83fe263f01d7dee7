/** Per-key plan overrides are replicated, limited in number, and deleted with their quota. */
import { type KeyPlanSet, OK, OP, type RequestToken } from '@leasehold/protocol'
import t from 'tap'
import { codeOf, reloaded, request, stored } from '../driver.js'
import { per, QuotaFixture, remove, set, specOf } from './fixture.js'

const PLAN = { bandwidths: [per(5, 1_000, 5)] }
const KEYED = specOf([per(1, 1_000, 1)], { perKey: true, plans: { free: PLAN, pro: PLAN } })

const setPlan = (key: string, plan: string | null, name = 'q', token: RequestToken | null = null): KeyPlanSet => {
  return { op: OP.keyPlanSet, principal: 'operator', name, key, plan, request: token }
}

t.test(
  'an override lasts until it is replaced or cleared, or its quota is deleted or stops being per-key',
  async (t) => {
    const f = new QuotaFixture()
    f.do(set('q', KEYED))
    f.do(set('r', KEYED))
    for (const [key, plan] of [
      ['a b', 'free'],
      ['a b', 'pro'],
      ['c', 'free'],
      ['c', null],
      ['none', null],
    ] as const)
      t.equal(f.do(setPlan(key, plan)).code, OK)
    f.do(setPlan('a b', 'free', 'r'))
    const plans = (machine = f.machine) => [
      machine.keyPlan('q', 'a b'),
      machine.keyPlan('q', 'c'),
      machine.keyPlan('r', 'a b'),
    ]
    t.same(plans(), ['pro', null, 'free'])
    const copy = reloaded(f.machine)
    t.same([plans(copy), stored(copy)], [plans(), stored(f.machine)])
    f.do(set('q', { ...KEYED, perKey: false, plans: {} }))
    t.same(plans(), [null, null, 'free'])
    f.do(remove('r'))
    t.same(plans(), [null, null, null])
    f.do(remove('q'))
  },
)

t.test('a change of override executes once and emits an event with its key; a no-op emits none', async (t) => {
  const f = new QuotaFixture()
  f.do(set('q', KEYED))
  const { events } = f.at(f.nowMs, setPlan('k', 'pro', 'q', request(1)))
  t.match(events, [{ type: 'quotaSet', name: 'q', holder: 'k', token: 1, principal: 'operator' }])
  t.same(f.at(f.nowMs, setPlan('k', 'pro')).events, [])
  f.do(setPlan('k', null))
  t.same(f.do(setPlan('k', 'pro', 'q', request(1))).fields, [1, true])
  t.equal(f.machine.keyPlan('q', 'k'), null)
  t.equal(f.do(setPlan('k', 'free', 'q', request(1))).code, codeOf('IDEMPOTENCY_MISMATCH'))
})

t.test('an override is rejected for a missing quota or plan, a shared quota, or at the limit', async (t) => {
  const f = new QuotaFixture({ keyPlansMax: 1 })
  f.do(set('q', KEYED))
  f.do(set('plain', specOf([per(1, 1_000, 1)])))
  const codes = [setPlan('k', 'pro', 'x'), setPlan('k', 'pro', 'plain'), setPlan('k', 'gold')].map(
    (one) => f.do(one).code,
  )
  t.same(codes, [codeOf('QUOTA_NOT_FOUND'), codeOf('QUOTA_CONFLICT'), codeOf('QUOTA_CONFLICT')])
  t.equal(f.do(setPlan('k', 'pro')).code, OK)
  t.equal(f.do(setPlan('l', 'pro')).code, codeOf('LIMIT_REACHED'))
  t.equal(f.do(setPlan('k', 'free')).code, OK, 'an existing override can still be changed')
})
