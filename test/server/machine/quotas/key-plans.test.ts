/** Plan overrides, blocks and pauses are replicated, limited in number, and deleted with their quota. */
import { type KeyBlock, type KeyPlanSet, LIMITS, OK, OP, type QuotaPause, type RequestToken } from '@leasehold/protocol'
import t from '#tap'
import { FakeDisk } from '../disk.js'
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
    for (const one of [f.machine, copy])
      t.strictSame(
        [one.assignedKeys('q', 'pro'), one.assignedKeys('q', 'free'), one.assignedKeys('r', 'free')],
        [1, 0, 1],
      )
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

const PLAIN = specOf([per(1, 1_000, 1)])
const pause = (name: string, durationMs: number, token: RequestToken | null = null): QuotaPause => {
  return { op: OP.quotaPause, principal: 'worker', name, durationMs, request: token }
}
const block = (key: string, durationMs: number, name = 'q'): KeyBlock => ({
  ...pause(name, durationMs),
  op: OP.keyBlock,
  key,
})

t.test(
  'a pause keeps the latest end, covers descendants, survives updates and reloads, and ends by itself',
  async (t) => {
    const f = new QuotaFixture()
    f.do(set('parent', PLAIN))
    f.do(set('child', { ...PLAIN, parent: 'parent' }))
    const paused = (machine = f.machine) => [machine.quota('parent')!.pausedMs, machine.pausedMs('child')]
    t.same(f.do(pause('child', 9_000)).fields, [9_000, false])
    t.same(paused(), [undefined, 9_000])
    f.do(pause('parent', 5_000))
    t.same(
      [1, 3].map((limit) => reloaded(f.machine).recentlyPaused(limit)),
      [['parent'], ['parent', 'child']],
    )
    t.same(f.do(pause('parent', 1)).fields, [5_000, false])
    t.same(f.do(pause('child', 0)).fields, [5_000, false], 'the reply shows that the parent is still paused')
    f.do(set('parent', specOf([per(2, 1_000, 2)])))
    f.at(f.nowMs + 4_999)
    const copy = reloaded(f.machine)
    t.same([paused(), paused(copy), stored(copy)], [[1, 1], [1, 1], stored(f.machine)])
    t.same([f.machine.hasTimers, f.machine.pausedMs('missing')], [true, 0])
    f.at(f.nowMs + 5_000)
    t.same([paused(), f.machine.hasTimers, f.machine.hasSuspensions], [[undefined, 0], false, false])
  },
)

t.test('a storm of pauses emits one event a second, and a repeated request executes once', async (t) => {
  const f = new QuotaFixture()
  f.do(set('q', KEYED))
  const events = Array.from({ length: 250 }, (_, at) => f.at(f.nowMs + 10 * at, pause('q', 30_000)).events).flat()
  t.same(
    events.map(({ type, clusterMs }) => [type, clusterMs - f.nowMs]),
    [0, 1_000, 2_000].map((ms) => ['quotaPaused', ms]),
  )
  t.equal(f.machine.pausedMs('q'), 30_000)
  f.nowMs += 3_000
  const changes = [pause('q', 0), pause('q', 0), block('k', 5), block('k', 5), block('k', 0), block('k', 0)]
  t.same(
    f.at(f.nowMs, ...changes).events.map(({ type, holder, token, principal }) => [type, holder, token, principal]),
    [
      ['quotaResumed', '', 1, 'worker'],
      ['keyBlocked', 'k', 1, 'worker'],
      ['keyUnblocked', 'k', 1, 'worker'],
    ],
  )
  f.do(pause('q', LIMITS.suspensionMsMax, request(1)))
  f.do(pause('q', 0))
  t.same(f.do(pause('q', LIMITS.suspensionMsMax, request(1))).fields, [0, true])
  t.equal(f.do(pause('q', 5, request(1))).code, codeOf('IDEMPOTENCY_MISMATCH'))
  f.do({ op: OP.cancelWait, principal: 'worker', scope: request(2).scope, key: 2 })
  t.equal(f.do(pause('q', 5, request(2))).code, codeOf('STALE'))
})

t.test('blocks are listed, limited, swept, and deleted when their quota is or stops being per-key', async (t) => {
  const f = new QuotaFixture({ keyBlocksMax: 4, sweepPerEntryMax: 1 })
  for (const name of ['q', 'q2']) f.do(set(name, KEYED))
  f.do(set('plain', PLAIN))
  for (const one of [block('c', 900), block('a b', 100), block('b', 100), block('a', 900, 'q2')]) f.do(one)
  const tried = [
    block('d', 1),
    block('k', 1, 'x'),
    block('k', 1, 'plain'),
    block('c', 950),
    block('d', 0),
    pause('q', 900),
  ]
  t.same(
    tried.map((one) => f.do(one).code),
    [codeOf('LIMIT_REACHED'), codeOf('QUOTA_NOT_FOUND'), codeOf('QUOTA_CONFLICT'), OK, OK, OK],
  )
  const disk = new FakeDisk()
  disk.checkpoint(f.machine)
  const copy = disk.load({})
  t.match(copy.listBlocks('q', { after: null, limit: 2 }), { blocks: [{ key: 'a b' }, { key: 'b' }], next: 'b' })
  t.same(copy.listBlocks('q', { after: 'b', limit: 2 }), { blocks: [{ key: 'c', blockedMs: 950 }], next: null })
  f.nowMs += 100
  t.equal(f.do(block('d', 7)).code, OK, 'the sweep makes room')
  f.do(set('q', { ...KEYED, perKey: false, plans: {} }))
  t.same([f.machine.blockedMs('q', 'c'), f.machine.pausedMs('q'), f.machine.blockedMs('q2', 'a')], [0, 800, 800])
  for (const name of ['q', 'q2']) f.do(remove(name))
  t.equal(f.machine.hasSuspensions, false)
})

t.test('a block that has ended has no effect before it is swept', async (t) => {
  const f = new QuotaFixture({ sweepPerEntryMax: 1 })
  f.do(set('q', KEYED))
  for (const key of ['a', 'b', 'c']) f.do(block(key, 100))
  t.match(f.at(f.nowMs + 100, block('b', 7)), { moreDue: true, events: [{ type: 'keyBlocked' }] })
  t.same(f.machine.listBlocks('q', { after: null, limit: 9 }).blocks, [{ key: 'b', blockedMs: 7 }])
})
