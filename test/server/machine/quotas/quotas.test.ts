/** Quotas in the state machine: specs, bucket levels, draws and allotments. */
import { type ERRORS, INTERNAL_OP, OK, OP, type QuotaSpec } from '@leasehold/protocol'
import { Machine } from '@leasehold/server/machine'
import t from '#tap'
import { detailOf } from '../../../support/replies.js'
import { codeOf, reloaded, request, stored } from '../driver.js'
import { per, QuotaFixture, remove, set, specOf } from './fixture.js'

const PLAIN = specOf([per(100, 1_000, 200)])
const QUOTA_MS = 5_000

t.test('a new quota starts full or at its initial level, and quotas are listed page by page', async (t) => {
  const f = new QuotaFixture()
  t.match(f.do(set('b', PLAIN)), { code: OK, fields: [1, false] })
  f.do(set('a', specOf([per(10, 1_000, 50), per(1_000, 60_000, 1_000)], { initial: 20 })))
  f.do(set('c/d', PLAIN))
  t.equal(f.available('b'), 200)
  t.equal(f.available('a'), 20)
  t.same(
    f.machine.listQuotas({ prefix: '', after: null, limit: 2 }).quotas.map(({ name }) => name),
    ['a', 'b'],
  )
  t.equal(f.machine.listQuotas({ prefix: '', after: null, limit: 2 }).next, 'b')
  t.same(
    f.machine.listQuotas({ prefix: '', after: 'b', limit: 2 }).quotas.map(({ name }) => name),
    ['c/d'],
  )
  t.same(f.machine.listQuotas({ prefix: 'b', after: null, limit: 2 }), { quotas: [f.machine.quota('b')], next: null })
  t.equal(f.machine.quota('x'), null)
  f.nowMs += 1_000
  f.do(set('e', PLAIN))
  t.equal(f.available('a'), 29, 'before format 3, buckets refill at 99.5% of the rate')
})

t.test('an identical spec changes nothing; a different one gets a new version and an event', async (t) => {
  const f = new QuotaFixture()
  f.do(set('q', PLAIN))
  t.same(f.at(f.nowMs, set('q', PLAIN)).events, [])
  const { replies, events } = f.at(f.nowMs, set('q', { ...PLAIN, weight: 2 }))
  t.same(replies, [{ code: OK, fields: [2, false] }])
  t.match(events, [{ type: 'quotaSet', name: 'q', token: 2, cause: 'quota', holder: '', principal: 'operator' }])
  t.match(f.at(f.nowMs, remove('q')), {
    replies: [{ code: OK, fields: [2, false] }],
    events: [{ type: 'quotaDeleted' }],
  })
  t.equal(f.do(remove('q')).code, codeOf('QUOTA_NOT_FOUND'))
  t.equal(f.machine.quota('q'), null)
})

t.test('of two changes that expect the same version, one succeeds and the other gets VERSION_CHANGED', async (t) => {
  const f = new QuotaFixture()
  const changed = codeOf('VERSION_CHANGED')
  t.same(f.do({ ...set('q', PLAIN), ifVersion: 3 }), {
    code: changed,
    fields: ['there is no quota q, but the change expected version 3', 0],
  })
  t.equal(f.do({ ...set('q', PLAIN), ifVersion: 0 }).code, OK, 'version 0 creates a missing quota')
  t.equal(f.do({ ...set('q', PLAIN), ifVersion: 0 }).code, changed)
  const [mine, theirs] = [set('q', { ...PLAIN, weight: 2 }, request(1)), set('q', { ...PLAIN, weight: 3 })]
  t.same(f.do({ ...mine, ifVersion: 1 }).fields, [2, false])
  t.equal(f.do({ ...theirs, ifVersion: 1 }).code, changed)
  t.equal(f.machine.quota('q')!.spec.weight, 2)
  t.same(f.do({ ...mine, ifVersion: 1 }).fields, [2, true], 'a retry does not conflict with itself')
  t.equal(f.do({ ...mine, ifVersion: 2 }).code, codeOf('IDEMPOTENCY_MISMATCH'))
  t.equal(f.do({ ...remove('q'), ifVersion: 1 }).code, changed)
  t.equal(f.do({ ...remove('q'), ifVersion: 2 }).code, OK)
})

t.test(
  'a retried change executes once, and a request token reused with different parameters is rejected',
  async (t) => {
    const f = new QuotaFixture()
    t.same(f.do(set('q', PLAIN, request(1))).fields, [1, false])
    f.do(set('q', { ...PLAIN, weight: 7 }))
    t.same(f.do(set('q', PLAIN, request(1))).fields, [1, true])
    t.equal(f.machine.quota('q')!.spec.weight, 7)
    t.equal(f.do(set('q', { ...PLAIN, weight: 3 }, request(1))).code, codeOf('IDEMPOTENCY_MISMATCH'))
    t.same(f.do(remove('q', request(2))).fields, [2, false])
    t.same(f.do(remove('q', request(2))).fields, [2, true])
    t.equal(f.do(remove('q', request(3))).code, codeOf('QUOTA_NOT_FOUND'))
    t.equal(f.do(remove('q', request(3))).code, codeOf('QUOTA_NOT_FOUND'))
    f.do({ op: OP.cancelWait, principal: 'operator', scope: 's:1', key: 4 })
    t.equal(f.do(set('q', PLAIN, request(4))).code, codeOf('STALE'), 'canceled before it arrived')
  },
)

t.test('drawn tokens are outstanding until they are spent or returned, or their allotment expires', async (t) => {
  const f = new QuotaFixture()
  f.do(set('q', specOf([per(1, 1_000, 100)])))
  t.match(f.draw('n1', { q: 60 }), [
    { granted: 60, drawn: 60, allotmentId: 1, validMs: QUOTA_MS, retryAfterMs: 0, available: 40 },
  ])
  t.same([f.available('q'), f.outstanding('q')], [40, 60])
  f.granted('n1', {}, [{ quota: 'q', allotmentId: 1, spent: 10, returned: 20 }])
  t.same([f.available('q'), f.outstanding('q')], [60, 30], 'returned tokens are available again')
  f.granted('n1', {}, [{ quota: 'q', allotmentId: 1, spent: 5, returned: 0 }])
  t.equal(f.outstanding('q'), 30, 'a report below an earlier one changes nothing')
  f.granted('n1', {}, [{ quota: 'q', allotmentId: 1, spent: 1_000, returned: 1_000 }])
  t.equal(f.outstanding('q'), 0, 'a report is capped at the tokens drawn')
  t.equal(f.granted('n1', { q: 7 })[0], 7)
  t.match(f.allotment('n1', 'q'), { drawn: 67, id: 1 })
  const { endMs } = f.allotment('n1', 'q')!
  f.nowMs = endMs - 1
  f.draw('n2', {})
  t.equal(f.outstanding('q'), 7)
  const before = f.available('q')
  f.nowMs = endMs
  f.granted('n2', {}, [{ quota: 'q', allotmentId: 1, spent: 0, returned: 0 }])
  t.same([f.outstanding('q'), f.allotment('n1', 'q')], [0, null], 'the allotment has expired')
  t.ok(f.available('q') <= before + 1, 'its remaining tokens count as spent')
  f.granted('n1', {}, [{ quota: 'q', allotmentId: 1, spent: 0, returned: 7 }])
  t.ok(f.available('q') <= before + 1, 'a late report does not return them')
})

t.test('a draw executes once, in order, and only for the current incarnation', async (t) => {
  const f = new QuotaFixture()
  f.do(set('q', PLAIN))
  const first = f.makeDraw('n1', { q: 10 })
  const second = f.makeDraw('n1', { q: 20 })
  t.equal(f.allocate(second).drawn.length, 1)
  t.same([f.allocate(second).drawn, f.allocate(first).drawn], [[], []])
  t.equal(f.outstanding('q'), 20)
  t.equal(f.machine.lastDrawOf('n1'), 2)
  const old = f.makeDraw('n1', { q: 5 })
  f.register('n1')
  t.equal(f.machine.lastDrawOf('n1'), 0)
  t.same(f.allocate(old).drawn, [])
  t.equal(f.draw('n1', { q: 3 })[0]!.allotmentId, 1)
  t.equal(f.outstanding('q'), 23, 'the old process may still spend')
  t.equal(f.machine.allotmentsOf('n1').length, 1)
  t.equal(f.machine.allotmentsOf('n9').length, 0)
  t.same(f.allocate({ ...f.makeDraw('n1', { q: 1 }), member: 'n9' }).drawn, [], 'ignored for an unknown member')
  const configuration = { voters: ['n2@d'], learners: [], outgoing: [], addresses: { 'n2@d': 'n2:7421' } }
  f.do({ op: INTERNAL_OP.configure, configuration })
  t.same(f.allocate(f.makeDraw('n1', { q: 1 })).drawn, [], 'ignored for a removed member')
})

t.test('a draw gets only the available tokens, and its outcome has a retry delay', async (t) => {
  const f = new QuotaFixture()
  f.do(set('q', specOf([per(10, 1_000, 20)])))
  f.do(set('keyed', { ...specOf([per(1, 1_000, 1)]), perKey: true }))
  t.match(f.draw('n1', { q: 50, x: 1, keyed: 1 }), [
    { granted: 20, retryAfterMs: 3_016, available: 0 },
    { version: 0, granted: 0, allotmentId: 0 },
    { version: 0, granted: 0, allotmentId: 0 },
  ])
  t.match(f.draw('n2', { q: [[5, 1, 5]] }), [{ granted: 0, allotmentId: 0, retryAfterMs: 503, version: 1 }])
  t.match(
    f.draw('n1', {
      q: [
        [0, 1, 0],
        [2, 1, 2],
      ],
    }),
    [{ granted: 0, allotmentId: 1, retryAfterMs: 202 }],
  )
  const most = 1_000_000_000
  t.match(f.draw('n1', { q: [[most, 1, most]] }), [{ retryAfterMs: 3_600_000 }], 'an hour at most')
})

t.test('a draw takes the same tokens from the quota and all its ancestors', async (t) => {
  const f = new QuotaFixture()
  f.do(set('top', specOf([per(1, 60_000, 50)])))
  f.do(set('mid', specOf([per(1, 60_000, 40)], { parent: 'top' })))
  f.do(set('low', specOf([per(1, 60_000, 100)], { parent: 'mid' })))
  t.match(f.draw('n1', { low: 60 }), [{ granted: 40, available: 0 }])
  t.same(
    ['top', 'mid', 'low'].map((name) => f.outstanding(name)),
    [40, 40, 40],
  )
  t.same(
    ['top', 'mid', 'low'].map((name) => f.available(name)),
    [10, 0, 60],
  )
  f.draw('n1', {}, [{ quota: 'low', allotmentId: 1, spent: 0, returned: 40 }])
  t.same(
    ['top', 'mid', 'low'].map((name) => f.available(name)),
    [50, 40, 100],
  )
})

t.test('a spec change caps the level at the new burst and never adds tokens', async (t) => {
  const f = new QuotaFixture()
  const of = (...bandwidths: ReturnType<typeof per>[]) => f.do(set('q', specOf(bandwidths)))
  of(per(1, 60_000, 100))
  f.draw('n1', { q: 70 })
  of(per(1, 60_000, 80))
  t.same([f.available('q'), f.outstanding('q')], [10, 70])
  of(per(1, 60_000, 50))
  t.same([f.available('q'), f.outstanding('q')], [0, 70], 'more tokens are outstanding than the burst')
  of(per(2, 60_000, 100))
  t.equal(f.available('q'), 0, 'restoring the burst adds no tokens')
  f.draw('n1', {}, [{ quota: 'q', allotmentId: 1, spent: 0, returned: 70 }])
  t.equal(f.available('q'), 70, 'returned tokens are added')
})

t.test('removing and restoring a bandwidth gains no tokens', async (t) => {
  const f = new QuotaFixture({ quotaRetiredMax: 2 })
  const slow = per(1, 60_000, 100)
  const fast = per(10, 1_000, 100)
  f.do(set('q', specOf([slow, fast])))
  f.draw('n1', { q: 90 }, [])
  f.draw('n1', {}, [{ quota: 'q', allotmentId: 1, spent: 90, returned: 0 }])
  f.do(set('q', specOf([fast])))
  f.nowMs += 10_000
  f.draw('n2', {})
  f.do(set('q', specOf([fast, slow])))
  t.equal(f.available('q'), 10)
  f.do(set('q', specOf([fast, per(1, 50_000, 100)])))
  t.equal(f.available('q'), 10, 'a replacement starts at the level of the bandwidth it replaces')
  f.do(set('q', specOf([fast, slow])))
  t.equal(f.available('q'), 10)
  f.do(set('q', specOf([fast, slow, per(5, 5_000, 100)])))
  t.equal(f.available('q'), 10)
  f.do(set('q', specOf([fast, per(1, 40_000, 100)])))
  const reply = f.do(set('q', specOf([fast, per(1, 30_000, 100)])))
  t.same([reply.code, /changed its bandwidths too often/.test(detailOf(reply))], [codeOf('QUOTA_CONFLICT'), true])
  f.nowMs += 6_000_000
  t.equal(f.do(set('q', specOf([fast, per(1, 30_000, 100)]))).code, OK, 'retired buckets are dropped once full')
})

t.test('making a quota per-key and back gains no tokens', async (t) => {
  const f = new QuotaFixture()
  f.do(set('q', specOf([per(1, 60_000, 100)])))
  f.draw('n1', { q: 90 })
  f.draw('n1', {}, [{ quota: 'q', allotmentId: 1, spent: 90, returned: 0 }])
  f.do(set('q', { ...specOf([per(1, 60_000, 100)]), perKey: true }))
  f.do(set('q', specOf([per(1, 59_000, 100)])))
  t.equal(f.available('q'), 10)
})

t.test('deleting and recreating a quota gains no tokens, and its row is dropped once it is full', async (t) => {
  const f = new QuotaFixture()
  const spec = specOf([per(1, 1_000, 10)])
  f.do(set('q', spec))
  t.equal(f.granted('n1', { q: 10 })[0], 10)
  f.do(remove('q'))
  t.match(f.draw('n2', { q: 1 }), [{ version: 0 }])
  f.do(set('q', spec))
  t.same([f.available('q'), f.outstanding('q')], [0, 10])
  f.do(remove('q'))
  f.nowMs += 5_000
  f.draw('n2', {})
  t.ok(stored(f.machine).some(([table, key]) => table === 'quotas' && key === 'q'))
  f.machine = reloaded(f.machine)
  f.nowMs += 4_000
  f.draw('n2', {})
  f.do(set('q', spec))
  t.ok(f.available('q') < 10)
  f.do(remove('q'))
  f.nowMs += 60_000
  f.draw('n2', {})
  t.notOk(
    stored(f.machine).some(([table]) => table === 'quotas'),
    'the row is dropped once it is full',
  )
  f.do(set('q', spec))
  t.equal(f.available('q'), 10)
})

t.test('a spec that conflicts with other quotas is rejected with an explanation', async (t) => {
  const f = new QuotaFixture({ quotasMax: 8, quotaDepthMax: 3 })
  const assertRejected = (
    command: ReturnType<typeof set> | ReturnType<typeof remove>,
    code: keyof typeof ERRORS,
    pattern: RegExp,
  ) => {
    const reply = f.do(command)
    t.same([reply.code, pattern.test(detailOf(reply))], [codeOf(code), true], String(pattern))
  }
  const under = (parent: string, more: Partial<QuotaSpec> = {}) => specOf([per(1, 1_000, 10)], { parent, ...more })
  const keyed = (...keys: [string, string][]) => ({ ...specOf([per(1, 1_000, 10)]), perKey: true, keys })
  f.do(set('a', specOf([per(1, 1_000, 10)])))
  assertRejected(set('x', under('missing')), 'QUOTA_CONFLICT', /no quota missing/)
  assertRejected(set('a', under('a')), 'QUOTA_CONFLICT', /its own ancestor/)
  f.do(set('b', under('a')))
  assertRejected(set('a', under('b')), 'QUOTA_CONFLICT', /its own ancestor/)
  f.do(set('c', under('b')))
  assertRejected(set('d', under('c')), 'QUOTA_CONFLICT', /at most 3 levels deep, not 4/)
  f.do(set('top', specOf([per(1, 1_000, 10)])))
  assertRejected(set('a', under('top')), 'QUOTA_CONFLICT', /at most 3 levels deep, not 4/)
  f.do(set('g', under('a', { guaranteedPercent: 60 })))
  assertRejected(set('h', under('a', { guaranteedPercent: 41 })), 'QUOTA_CONFLICT', /101% of a/)
  t.equal(f.do(set('g', under('a', { guaranteedPercent: 100 }))).code, OK)
  assertRejected(remove('a'), 'QUOTA_CONFLICT', /b uses a/)
  f.do(set('k', keyed(['vip', 'c'])))
  assertRejected(remove('c'), 'QUOTA_CONFLICT', /k uses c/)
  assertRejected(set('k', keyed(['vip', 'x'])), 'QUOTA_CONFLICT', /maps to x, but there is no/)
  assertRejected(set('k', keyed(['vip', 'k'])), 'QUOTA_CONFLICT', /maps to k, but there is no/)
  f.do(set('k2', keyed()))
  assertRejected(set('k', keyed(['vip', 'k2'])), 'QUOTA_CONFLICT', /is itself a per-key quota/)
  assertRejected(set('x', under('k')), 'QUOTA_CONFLICT', /cannot be a parent/)
  assertRejected(set('a', keyed()), 'QUOTA_CONFLICT', /uses a/)
  assertRejected(set('c', keyed()), 'QUOTA_CONFLICT', /k uses c/)
  f.do(set('e', specOf([per(1, 1_000, 10)])))
  assertRejected(set('f', specOf([per(1, 1_000, 10)])), 'LIMIT_REACHED', /maximum of 8/)
  f.draw('n1', { c: 1 })
  assertRejected(set('c', under('a')), 'QUOTA_CONFLICT', /change its parent while 1 of its tokens/)
  f.draw('n1', { e: 1 })
  assertRejected(set('e', keyed()), 'QUOTA_CONFLICT', /per-key quota while 1/)
  f.draw('n1', {}, [{ quota: 'e', allotmentId: 2, spent: 1, returned: 0 }])
  t.equal(f.do(set('e', keyed())).code, OK)
  t.match(f.machine.quota('e'), { available: 0, spec: { perKey: true } })
  t.same(reloaded(f.machine).quota('e'), f.machine.quota('e'))
})

t.test('a bucket that violates its invariant makes the machine throw', async (t) => {
  const f = new QuotaFixture()
  f.do(set('q', PLAIN))
  for (const wrong of [
    [-1, 0],
    [1, -5],
  ]) {
    const rows = stored(f.machine).map(([table, key, fields]) => {
      if (table !== 'quotas') return [table, key, fields] as const
      return [table, key, fields.with(5, wrong[0]!).with(2, wrong[1]!)] as const
    })
    const broken = new Machine()
    for (const [name, key, fields] of rows) broken.tables.find((table) => table.name === name)!.load(key, fields, 1)
    const at = new QuotaFixture()
    at.machine = broken
    t.throws(() => at.applyLate(set('q', { ...PLAIN, weight: 9 })), /quota q: /, String(wrong))
  }
})

t.test('time entries are needed only while an allotment is open or a bucket is refilling', async (t) => {
  const f = new QuotaFixture()
  t.equal(f.machine.hasTimers, false)
  f.do(set('q', specOf([per(1_000, 1_000, 10)])))
  t.equal(f.machine.hasTimers, false)
  f.draw('n1', { q: 10 })
  t.equal(f.machine.hasTimers, true)
  t.equal(reloaded(f.machine).hasTimers, true)
  f.nowMs += 5_000
  f.draw('n2', {})
  t.equal(f.machine.hasTimers, true, 'the bucket is refilling')
  f.nowMs += 11
  f.draw('n2', {})
  t.equal(f.machine.hasTimers, false)
})

t.test('a settled allotment can outlive its deleted quota, and a deleted quota its parent', async (t) => {
  const f = new QuotaFixture()
  f.do(set('p', specOf([per(1_000, 1_000, 10)])))
  f.do(set('slow', specOf([per(1, 60_000, 10)], { parent: 'p' })))
  f.do(set('quick', specOf([per(1_000, 1_000, 10)])))
  f.draw('n1', { slow: 1, quick: 1 })
  const spent = (quota: string) => ({ quota, allotmentId: 1, spent: 1, returned: 0 })
  f.draw('n1', {}, [spent('slow'), spent('quick')])
  for (const name of ['slow', 'p', 'quick']) t.equal(f.do(remove(name)).code, OK)
  f.nowMs += 1_000
  f.draw('n2', {})
  t.same(
    stored(f.machine).flatMap(([table, key]) => (table === 'quotas' ? [key] : [])),
    ['slow'],
  )
  f.nowMs += QUOTA_MS
  f.draw('n2', { slow: 1 })
  t.same(f.machine.allotmentsOf('n1'), [])
  t.equal(f.do(set('slow', specOf([per(1, 60_000, 10)]))).code, OK, 'it can be recreated without its parent')
})

t.test('a stored quota whose levels do not match its bandwidths is rejected', async (t) => {
  const f = new QuotaFixture()
  f.do(set('q', PLAIN))
  const [, , fields] = stored(f.machine).find(([table]) => table === 'quotas')!
  const table = new Machine().tables.find(({ name }) => name === 'quotas')!
  t.throws(() => table.load('q', [...fields.slice(0, 4), 0, ...fields.slice(7)], 1), /stored row quotas\/q/)
})

t.test('expired allotments are swept gradually, and count as ended before that', async (t) => {
  const f = new QuotaFixture({ sweepPerEntryMax: 1 }, ['n1', 'n2', 'n3'])
  f.do(set('q', specOf([per(1, 60_000, 100)])))
  for (const member of ['n1', 'n2', 'n3']) f.draw(member, { q: 10 })
  f.nowMs += QUOTA_MS
  const { moreDue } = f.allocate()
  t.equal(moreDue, true)
  t.equal(f.machine.allotmentsOf('n3').length, 0)
  t.match(f.draw('n3', { q: 5 }), [{ granted: 5, drawn: 5 }])
  t.equal(f.outstanding('q'), 5)
})

t.test('the spend rate includes descendants, excludes returned tokens, and falls to zero', async (t) => {
  const f = new QuotaFixture()
  f.do(set('root', PLAIN))
  f.do(set('q', { ...PLAIN, parent: 'root' }))
  const ratesAfter = (ms: number) => {
    f.nowMs += ms
    f.do(set('clock', PLAIN))
    return ['q', 'root', 'missing'].map((name) => f.machine.spentPerS(name))
  }
  const spend = (spent: number, returned: number) => {
    f.draw('n1', { q: spent + returned })
    const before = f.allotment('n1', 'q')!
    f.draw('n1', {}, [
      { quota: 'q', allotmentId: before.id, spent: before.spent + spent, returned: before.returned + returned },
    ])
  }
  t.same(ratesAfter(0), [0, 0, 0])
  spend(30, 50)
  spend(10, 0)
  t.same(ratesAfter(0), [4, 4, 0])
  t.same(ratesAfter(15_000), [2, 2, 0], 'half of the previous window still counts')
  spend(10, 0)
  t.same(ratesAfter(20_000), [0, 0, 0])
})
