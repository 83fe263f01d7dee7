/** Quota specs, the encodings of quota requests and commands, and rate limit headers. */
import {
  type Allocate,
  burstOf,
  type Command,
  checkQuotaKey,
  checkQuotaSpec,
  classOf,
  clusterMs,
  type Demand,
  type Draw,
  decodeCommands,
  drawFields,
  drawOfFields,
  encodeCommands,
  INTERNAL_OP,
  incarnation,
  LIMITS,
  OP,
  parseCommand,
  parseDraw,
  parseKeyChange,
  parseTake,
  parseTop,
  planOf,
  QUOTA_DEFAULTS,
  type QuotaSpec,
  quotaFields,
  quotaOfFields,
  rateLimit,
  rateLimitPolicy,
  retryAfter,
  rowsOf,
  TAKE,
  takeFields,
  takeItem,
  tokensPerMsOf,
  type Want,
} from '@leasehold/protocol'
import t from '#tap'
import fc from '../support/fast-check.js'
import { assertRejected } from './support.js'

const BANDWIDTH = { tokens: 100, perMs: 1_000, burst: 200 }
const KEYED = { ...QUOTA_DEFAULTS, bandwidths: [BANDWIDTH], perKey: true }
const spec = (more: Partial<QuotaSpec> = {}): QuotaSpec => ({ ...QUOTA_DEFAULTS, bandwidths: [BANDWIDTH], ...more })

const manyPlans = (count: number) =>
  Object.fromEntries(Array.from({ length: count }, (_, n) => [`p${n}`, { bandwidths: [BANDWIDTH] }]))

const SPECS: readonly QuotaSpec[] = [
  spec(),
  spec({ parent: 'all', weight: 1_000, guaranteedPercent: 100, borrow: false, initial: 0, shadow: true }),
  spec({ bandwidths: [BANDWIDTH, { tokens: 1, perMs: 2, burst: 3 }], whenUnavailable: 'allow', initial: 3 }),
  {
    ...KEYED,
    keys: [
      ['a', 'q/a'],
      ['ü \u0000', 'q/b'],
    ],
  },
  {
    ...KEYED,
    plans: { free: { bandwidths: [BANDWIDTH] }, pro: { bandwidths: [BANDWIDTH, { tokens: 9, perMs: 2, burst: 3 }] } },
  },
]

t.test('a quota spec round-trips at any offset', async (t) => {
  for (const one of SPECS) {
    const fields = ['before', ...quotaFields(one), 'after']
    t.same(quotaOfFields(fields, 1), { spec: one, end: fields.length - 1 })
    t.same(checkQuotaSpec(one), one)
  }
  t.same(checkQuotaSpec({ bandwidths: [{ tokens: 5, perMs: 10 }] }).bandwidths, [{ tokens: 5, perMs: 10, burst: 5 }])
  t.equal(burstOf(SPECS[2]!), 3)
  t.equal(tokensPerMsOf(SPECS[2]!), 0.1)
})

t.test('an invalid quota spec is rejected with an error that names the field', async (t) => {
  const cases: [unknown, RegExp][] = [
    [null, /^quota must be an object/],
    [[], /^quota must be an object/],
    [7, /^quota must be an object/],
    [{ ...spec(), color: 1 }, /^color is not a quota field/],
    [{}, /^bandwidths must be an array/],
    [spec({ bandwidths: [] }), /^bandwidths must have 1 to 4 entries/],
    [
      spec({ bandwidths: [1, 2, 3, 4, 5].map((perMs) => ({ ...BANDWIDTH, perMs })) }),
      /^bandwidths must have 1 to 4 entries/,
    ],
    [spec({ bandwidths: [BANDWIDTH, BANDWIDTH] }), /must each have a different perMs/],
    [spec({ bandwidths: [7 as never] }), /^bandwidths\[0\] must be an object/],
    [spec({ bandwidths: [null as never] }), /^bandwidths\[0\] must be an object/],
    [spec({ bandwidths: [[] as never] }), /^bandwidths\[0\] must be an object/],
    [spec({ bandwidths: [{ ...BANDWIDTH, per: 1 } as never] }), /^bandwidths\[0\]\.per is not a bandwidth field/],
    [spec({ bandwidths: [{ ...BANDWIDTH, tokens: 0 }] }), /^bandwidths\[0\]\.tokens must be/],
    [spec({ bandwidths: [{ ...BANDWIDTH, burst: 1.5 }] }), /^bandwidths\[0\]\.burst must be/],
    [spec({ bandwidths: [{ ...BANDWIDTH, perMs: LIMITS.quotaPerMsMax + 1 }] }), /^bandwidths\[0\]\.perMs must be/],
    [spec({ weight: 0 }), /^weight must be/],
    [spec({ guaranteedPercent: 5 }), /must be 0 without a parent/],
    [spec({ parent: 'p', borrow: false }), /^borrow must be true/],
    [spec({ initial: 201 }), /^initial must be at most the smallest burst, 200/],
    [{ ...KEYED, parent: 'p' }, /^parent must be null for a perKey quota/],
    [{ ...KEYED, initial: 1 }, /^initial must be null for a perKey quota/],
    [spec({ keys: [['a', 'q']] }), /^keys must be empty unless perKey/],
    [{ ...KEYED, keys: [['a']] }, /^keys\[0\] must be a \[key, quota name\] pair/],
    [
      {
        ...KEYED,
        keys: [
          ['a', 'q'],
          ['a', 'r'],
        ],
      },
      /^keys must be unique/,
    ],
    [{ ...KEYED, keys: Array.from({ length: 257 }, (_, i) => [`k${i}`, 'q']) }, /^keys must have at most 256/],
    [{ ...KEYED, plans: [] }, /^plans must be an object/],
    [{ ...KEYED, plans: null }, /^plans must be an object/],
    [{ ...KEYED, plans: 'free' }, /^plans must be an object/],
    [{ ...KEYED, plans: { free: null } }, /^plans\.free must be an object/],
    [{ ...KEYED, plans: { free: 7 } }, /^plans\.free must be an object/],
    [{ ...KEYED, plans: { 'a b': {} } }, /^plan name may/],
    [{ ...KEYED, plans: { free: { bandwidths: [] } } }, /^plans\.free\.bandwidths must have 1 to 4 entries/],
    [{ ...KEYED, plans: { free: { bandwidths: [BANDWIDTH], rate: 1 } } }, /^plans\.free\.rate is not a plan field/],
    [{ ...KEYED, plans: manyPlans(101) }, /^plans must have at most 100/],
    [spec({ plans: manyPlans(1) }), /^plans must be empty unless perKey/],
    [spec({ whenUnavailable: 'maybe' as never }), /^whenUnavailable must be deny or allow/],
  ]
  for (const [value, message] of cases) assertRejected(t, () => checkQuotaSpec(value), 'INVALID_ARGUMENT', message)
  assertRejected(t, () => checkQuotaKey(''), 'INVALID_ARGUMENT', /must not be empty/)
  assertRejected(t, () => checkQuotaKey('x'.repeat(10_240)), 'TOO_LARGE', /at most 255 bytes/)
  const cut = quotaFields({ ...KEYED, keys: [['a', 'q']] }).slice(0, -1)
  assertRejected(t, () => quotaOfFields(cut, 0), 'INVALID_ARGUMENT', /is truncated/)
  assertRejected(t, () => quotaOfFields(quotaFields(spec()).slice(0, -2), 0), 'INVALID_ARGUMENT', /must be/)
  assertRejected(
    t,
    () => quotaOfFields([...quotaFields(spec()).slice(0, 9), 1, 2], 0),
    'INVALID_ARGUMENT',
    /must be|is truncated/,
  )
})

t.test('take, draw, top and keyChange bodies are parsed and validated', async (t) => {
  t.same(parseTake([TAKE.all, 'a', 1, null, 'b', 2, 'key']), {
    mode: TAKE.all,
    items: [
      { quota: 'a', cost: 1, key: null },
      { quota: 'b', cost: 2, key: 'key' },
    ],
  })
  t.same(parseTake([TAKE.upTo, 'a', 1, null]).mode, TAKE.upTo)
  const planned = { quota: 'a', cost: 1, key: 'k', plan: 'pro' }
  for (const items of [[planned], [planned, { quota: 'b', cost: 2, key: null }], [{ quota: 'b', cost: 2, key: null }]])
    t.same(parseTake(takeFields({ mode: TAKE.all, items })), { mode: TAKE.all, items })
  t.equal(parseTake(takeFields({ mode: TAKE.peek, items: [planned] })).mode, TAKE.peek)
  t.equal(planOf({ ...KEYED, plans: manyPlans(1) }, 'p0')?.bandwidths.length, 1)
  t.equal(planOf({ ...KEYED, plans: manyPlans(1) }, 'toString'), undefined)
  t.same(takeItem('a', 3, 'k'), { quota: 'a', cost: 3, key: 'k' })
  t.same(parseDraw(['a', 7, 5, 1, 2, 3]), { quota: 'a', wanted: 7, least: 5, allotmentId: 1, spent: 2, returned: 3 })
  t.match(parseDraw(['a', 7, 5, 1, 2, 3, 900]), { least: 5, waitMs: 900 })
  assertRejected(t, () => parseDraw(['a', 7, 5, 1, 2, 3, -2]), 'INVALID_ARGUMENT', /^waitMs must be/)
  t.same(checkQuotaSpec({ bandwidths: KEYED.bandwidths, parent: undefined, weight: undefined }).weight, 1)
  assertRejected(t, () => parseDraw(['a', 7, 8, 1, 2, 3]), 'INVALID_ARGUMENT', /^least must be/)
  t.same(parseTop(['a', 20]), { name: 'a', limit: 20 })
  t.same(parseKeyChange(['a', 'k', -3, 'r']), { quota: 'a', key: 'k', tokens: -3, request: 'r' })
  t.equal(parseKeyChange(['a', 'k', null, 'r']).tokens, null)
  assertRejected(t, () => parseKeyChange(['a', 'k', 0.5, 'r']), 'INVALID_ARGUMENT', /^tokens must be/)
  for (const wrong of [
    [TAKE.all],
    [TAKE.all, 'a'],
    [TAKE.peek, 'a', 1, null, 'b', 1, null],
    [TAKE.all, ...Array(27).fill(1)],
  ])
    assertRejected(t, () => parseTake(wrong), 'INVALID_ARGUMENT', /^take must have 1 to 8 items/)
  for (const cost of [0, -1, 1.5, LIMITS.quotaTokensMax + 1, '1'])
    assertRejected(t, () => parseTake([TAKE.all, 'a', cost, null]), 'INVALID_ARGUMENT', /^cost must be/)
  assertRejected(t, () => parseTake([-1, 'a', 1, null]), 'INVALID_ARGUMENT', /^mode must be/)
  for (const op of [OP.quotaSet, OP.quotaDelete, OP.take, OP.draw, OP.quotaGet, OP.quotaList, OP.quotaTop])
    t.ok(classOf(op, 1) >= classOf(op, 2))
})

t.test('quota commands round-trip through the log', async (t) => {
  const request = { scope: 's:1', key: 7, lowest: 3, knownMs: clusterMs(5) }
  const commands: Command[] = [
    ...SPECS.map((one): Command => ({ op: OP.quotaSet, principal: 'p', name: 'q', spec: one, request })),
    { op: OP.quotaSet, principal: 'p', name: 'q', spec: spec(), request: null },
    { op: OP.keyPlanSet, principal: 'p', name: 'q', key: 'k', plan: 'pro', request },
    { op: OP.keyPlanSet, principal: 'p', name: 'q', key: 'k', plan: null, request: null },
    { op: OP.quotaPause, principal: 'p', name: 'q', durationMs: LIMITS.suspensionMsMax, request },
    { op: OP.keyBlock, principal: 'p', name: 'q', key: 'k', durationMs: 0, request: null },
    { op: OP.quotaDelete, principal: 'p', name: 'q', request },
    { op: OP.quotaDelete, principal: 'p', name: 'q', request: null },
  ]
  t.same(decodeCommands(encodeCommands(commands)), commands)
  const sender = { principal: 'p', scope: 's:1' }
  t.same(parseCommand(OP.quotaSet, [7, 3, 5, 'q', ...quotaFields(spec())], sender), { ...commands[0], request })
  t.same(parseCommand(OP.quotaDelete, [7, 3, 5, 'q'], sender), commands.at(-2))
  for (const plan of ['pro', null])
    t.match(parseCommand(OP.keyPlanSet, [7, 3, 5, 'q', 'k', plan], sender), { name: 'q', key: 'k', plan, request })
  t.match(parseCommand(OP.quotaPause, [7, 3, 5, 'q', 0], sender), { name: 'q', durationMs: 0, request })
  t.match(parseCommand(OP.keyBlock, [7, 3, 5, 'q', 'k', 9], sender), { name: 'q', key: 'k', durationMs: 9, request })
  for (const ms of [-1, 0.5, LIMITS.suspensionMsMax + 1, null])
    assertRejected(t, () => parseCommand(OP.quotaPause, [7, 3, 5, 'q', ms], sender), 'INVALID_ARGUMENT', /^durationMs/)
  assertRejected(t, () => parseCommand(OP.keyBlock, [7, 3, 5, 'q', '', 9], sender), 'INVALID_ARGUMENT', /^key must/)
  const long = [7, 3, 5, 'q', ...quotaFields(spec()), 1]
  assertRejected(t, () => parseCommand(OP.quotaSet, long, sender), 'INVALID_ARGUMENT', /^quotaSet takes/)
})

t.test('draws round-trip in the log and between members', async (t) => {
  const natural = fc.nat(1_000_000)
  const draw: fc.Arbitrary<Draw> = fc.record({
    member: fc.constantFrom('n1', 'n2'),
    incarnation: natural.map(incarnation),
    seq: natural,
    reports: fc.array(
      fc.record({ quota: fc.constantFrom('a', 'b'), allotmentId: natural, spent: natural, returned: natural }),
      { maxLength: 4 },
    ),
    wants: fc.array(
      fc.record({
        quota: fc.constantFrom('a', 'b'),
        demands: fc.array(fc.tuple(natural, fc.integer({ min: 1, max: 9 }), natural), { maxLength: 3 }),
      }),
      { maxLength: 4 },
    ),
  })
  fc.assert(
    fc.property(fc.array(draw, { maxLength: 4 }), (generated) => {
      // Some generated records have no prototype.
      const draws = structuredClone(generated)
      const reserved = draws.map(({ seq }) => ({ quota: 'a', tokens: seq }))
      const allocate: Allocate = { op: INTERNAL_OP.allocate, draws, reserved }
      t.same(decodeCommands(encodeCommands([allocate])), [allocate])
      for (const one of draws) t.same(drawOfFields(drawFields(one)), one)
    }),
    { numRuns: 50 },
  )
  const one = drawFields({
    member: 'n1',
    incarnation: incarnation(1),
    seq: 1,
    reports: [],
    wants: [{ quota: 'a', demands: [[1, 1, 1]] }],
  })
  assertRejected(t, () => drawOfFields(one.slice(0, -3)), 'INVALID_ARGUMENT', /is truncated/)
})

t.test('waiting times are sent between members, and priorities are logged', async (t) => {
  const plain: Want = { quota: 'a', demands: [[1, 1, 1]] }
  const draw: Draw = {
    member: 'n1',
    incarnation: incarnation(1),
    seq: 1,
    reports: [],
    wants: [plain, { ...plain, quota: 'b' }],
  }
  const waiting: Draw = { ...draw, wants: [plain, { ...plain, quota: 'b', waitedMs: [70, 0] }] }
  t.same(drawOfFields(drawFields(waiting)), waiting)
  t.same(drawFields(waiting).slice(0, drawFields(draw).length), drawFields(draw), 'older members ignore the rest')
  const priorities = [{ member: 'n2', quota: 'b', cost: 9, credit: 0 }]
  const allocate: Allocate = { op: INTERNAL_OP.allocate, draws: [draw], reserved: [], priorities }
  t.same(decodeCommands(encodeCommands([{ ...allocate, draws: [waiting] }])), [allocate])
})

t.test('a draw from another member that exceeds the limits is rejected as too large', async (t) => {
  const many = (count: number, demands: number) =>
    Array.from({ length: count }, (_, n) => ({
      quota: `q${n}`,
      demands: Array.from({ length: demands }, (): Demand => [1, 1, 1]),
    }))
  const draw = (wants: readonly Want[], reports = 0): Draw => ({
    member: 'n1',
    incarnation: incarnation(1),
    seq: 1,
    wants,
    reports: Array.from({ length: reports }, (_, n) => ({ quota: `q${n}`, allotmentId: 1, spent: 0, returned: 0 })),
  })
  const { drawQuotasMax, drawDemandsMax, drawRowsMax } = LIMITS
  for (const valid of [draw([]), draw(many(drawQuotasMax, 3), drawQuotasMax), draw(many(100, drawDemandsMax))]) {
    t.same(drawOfFields([...drawFields(valid), 'later']), valid)
    t.ok(rowsOf(valid) <= drawRowsMax)
  }
  for (const large of [
    draw(many(drawQuotasMax + 1, 1)),
    draw([], drawQuotasMax + 1),
    draw(many(1, drawDemandsMax + 1)),
    draw(many(drawQuotasMax, 8)),
  ]) {
    t.throws(() => drawOfFields(drawFields(large)), { code: 'TOO_LARGE' })
  }
  t.throws(() => drawOfFields(['n1', 1, 1, 2, 'q']), { code: 'INVALID_ARGUMENT' })
})

t.test('RateLimit-Policy states the sustained rate to within 1%, and never more', async (t) => {
  const wrong: string[] = []
  for (const perMs of [1, 7, 100, 400, 999, 1_000, 1_001, 1_500, 10_000, 60_000, 86_400_000]) {
    for (const tokens of [1, 2, 3, 7, 100, 99_999, 100_000]) {
      for (const burst of [1, 2, 5, 99, tokens, 10 * tokens]) {
        const policy = rateLimitPolicy('a', burst, tokens / perMs)
        const [q = 0, w = 0] = /^"a";q=(\d+);w=(\d+)$/.exec(policy)?.slice(1).map(Number) ?? []
        const share = (q * perMs) / (w * 1_000 * tokens)
        const whole = (burst * perMs) % (tokens * 1_000) === 0
        if (!(share >= 0.99 && share <= 1 + 1e-8 && (whole ? q === burst : q >= burst)))
          wrong.push(`${tokens} per ${perMs} ms, burst ${burst}: ${policy}`)
      }
    }
  }
  t.same(wrong, [])
})

t.test('the RateLimit, RateLimit-Policy and Retry-After headers are formatted correctly', async (t) => {
  t.equal(rateLimit('a/b', { remaining: 3.9, resetMs: 1 }), '"a/b";r=3;t=1')
  t.equal(rateLimit('a/b', { remaining: -1, resetMs: 0 }), '"a/b";r=0;t=0')
  t.equal(rateLimitPolicy('a', 200, 0.1), '"a";q=200;w=2')
  t.equal(rateLimitPolicy('a', 1, 10), '"a";q=10000;w=1')
  t.equal(rateLimitPolicy('a', 200, null), '"a";q=200')
  t.same([retryAfter(0), retryAfter(1_000), retryAfter(1_001)], ['1', '1', '2'])
})
