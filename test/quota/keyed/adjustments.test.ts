/** Settle and reset work from any member and execute once, despite lost messages and leader changes. */
import { ERRORS, OK, TAKE } from '@leasehold/protocol'
import { QUOTA_LIMITS } from '@leasehold/server/quota'
import t from 'tap'
import { type Asked, KeyWorld, PER_KEY } from './fixture.js'

const settled = () => new Promise((resolve) => setImmediate(resolve))

const TOKEN_MS = 360_000
const HOUR = { ...PER_KEY, bandwidths: [{ tokens: 10, perMs: 10 * TOKEN_MS }] }

function world(spec: object = HOUR): KeyWorld {
  const made = new KeyWorld()
  made.set('q', spec)
  return made
}

function until(world: KeyWorld, asked: Asked, ms = 2_000): Asked['outcome'] {
  for (let passed = 0; asked.outcome === null && passed < ms; passed++) world.clock.advance(1)
  return asked.outcome
}

const left = (world: KeyWorld, at: number): unknown => {
  const { fields, code } = until(world, world.take(at, [['q', 'k']], { mode: TAKE.peek }))!
  return fields[code === OK ? 1 : 2]
}

t.test("a reset through any member fills the key's bucket", async (t) => {
  for (const at of [0, 1]) {
    const hour = world()
    t.ok(hour.admits(0, 'k', 10))
    t.notOk(hour.admits(1, 'k') || hour.admits(2, 'k'))
    t.match(until(hour, hour.change(at, 'k', null, 'reset-1')), { code: OK, fields: [10, 10, 0, false] })
    t.ok(hour.admits(at, 'k', 2), 'that member admits the key immediately')
    hour.clock.advance(QUOTA_LIMITS.keyBelievedMs)
    t.ok(hour.admits(2, 'k', 8), 'other members admit it within a second')
    t.notOk(hour.admits(0, 'k'))
  }
})

t.test('settling refunds unused tokens and charges extra ones, even into debt', async (t) => {
  for (const at of [0, 1]) {
    const hour = world()
    t.ok(hour.admits(2, 'k', 8))
    t.match(until(hour, hour.change(at, 'k', -5, 'a')), { code: OK, fields: [7, 10, Number, false] })
    t.equal(left(hour, 1), 7)
    t.match(until(hour, hour.change(at, 'k', 9, 'b')), { code: OK })
    t.equal(left(hour, 2), 0)
    hour.clock.advance(2.5 * TOKEN_MS)
    t.equal(left(hour, 2), 0, 'the debt was two tokens')
    hour.clock.advance(TOKEN_MS)
    t.equal(left(hour, 2), 1)
  }
})

t.test('an adjustment is executed once per request token, even by the next leader', async (t) => {
  const hour = world()
  t.ok(hour.admits(0, 'k', 10))
  t.match(until(hour, hour.change(1, 'k', -3, 'a')), { fields: [3, 10, Number, false] })
  t.match(until(hour, hour.change(2, 'k', -3, 'a')), { fields: [3, 10, Number, true] })
  hour.clock.advance(QUOTA_LIMITS.exchangeMs)
  hour.lead(1)
  t.match(until(hour, hour.change(2, 'k', -3, 'a')), { fields: [3, 10, Number, true] })
  hour.restart(2)
  hour.replicas[2]!.apart = true
  hour.clock.advance(QUOTA_LIMITS.exchangeMs)
  hour.replicas[2]!.apart = false
  hour.clock.advance(2 * QUOTA_LIMITS.exchangeMs)
  hour.lead(2)
  t.match(until(hour, hour.change(0, 'k', -3, 'a')), { fields: [3, 10, Number, true] }, 'the restarted member got the ID in a full sync')
  t.match(until(hour, hour.change(0, 'other', -3, 'a')), { fields: [10, 10, 0, false] }, 'request tokens are scoped to the key')
  hour.clock.advance(QUOTA_LIMITS.keySettledMs)
  t.match(
    until(hour, hour.change(0, 'k', -3, 'a')),
    { fields: [7, 10, Number, false] },
    'the ID expires after ten minutes, in which one token was refilled',
  )
})

t.test('an adjustment whose response is lost is resent and counts once', async (t) => {
  const hour = world()
  t.ok(hour.admits(0, 'k', 10))
  hour.delayMs = 5
  const asked = hour.change(1, 'k', -3, 'a')
  // The leader has received the adjustment, but its response is lost.
  hour.clock.advance(7)
  hour.replicas[1]!.apart = true
  hour.clock.advance(100)
  hour.replicas[1]!.apart = false
  t.equal(asked.outcome, null)
  t.match(until(hour, asked), { code: OK, fields: [3, 10, Number, true] })
})

t.test('an adjustment succeeds only once the leader confirms it', async (t) => {
  const hour = world()
  hour.lead(null)
  t.match(until(hour, hour.change(1, 'k', null, 'a')), { code: ERRORS.NO_QUORUM.wire })
  const next = hour.change(1, 'k', null, 'b')
  hour.clock.advance(100)
  hour.lead(1)
  t.match(until(hour, next), { code: OK }, 'the forwarding member has become the leader')
  hour.lead(0)
  hour.replicas[1]!.apart = true
  t.match(until(hour, hour.change(1, 'k', null, 'c')), { code: ERRORS.OUTCOME_UNKNOWN.wire })
  const many = Array.from({ length: QUOTA_LIMITS.keyChangesMax + 1 }, (_, n) => hour.change(1, 'k', null, `d${n}`))
  t.match(many.at(-1)!.outcome, { code: ERRORS.OVERLOADED.wire })
  t.equal(many[0]!.outcome, null)
})

t.test('an invalid adjustment is rejected with the reason', async (t) => {
  const hour = world({ ...HOUR, keys: [['vip', 'plain']] })
  hour.set('plain', { bandwidths: HOUR.bandwidths })
  const asked = [
    hour.change(1, 'k', null, 'a', 'none'),
    hour.change(1, 'k', null, 'a', 'plain'),
    hour.change(1, 'vip', null, 'a'),
  ]
  await settled()
  t.match(
    asked.map(({ outcome }) => [outcome!.code, outcome!.fields[0]]),
    [
      [ERRORS.QUOTA_NOT_FOUND.wire, /no quota none/],
      [ERRORS.INVALID_ARGUMENT.wire, /plain takes no key/],
      [ERRORS.INVALID_ARGUMENT.wire, /the key is mapped to another quota/],
    ],
  )
  hour.format = 2
  t.match(hour.change(1, 'k', null, 'a').outcome, { code: ERRORS.UPGRADE_PENDING.wire })
})

t.test('takes and peeks of a key in debt report when the debt is repaid', async (t) => {
  for (const [at, mode] of [
    [0, TAKE.peek],
    [1, TAKE.all],
  ] as const) {
    const hour = world()
    t.match(until(hour, hour.change(at, 'k', 15, 'a')), { code: OK })
    const { code, fields } = until(hour, hour.take(at, [['q', 'k', 1]], { mode }))!
    const [, retryAfterMs, remaining, , resetMs] = fields as [string, number, number, number, number]
    t.match([code, remaining], [ERRORS.QUOTA_EXCEEDED.wire, 0])
    t.ok(Math.abs(resetMs - 15 * TOKEN_MS) < 2_000, 'fifteen tokens must be refilled')
    t.ok(Math.abs(retryAfterMs - 6 * TOKEN_MS) < 2_000, 'five of them are debt')
    hour.clock.advance(retryAfterMs)
    t.ok(hour.admits(at, 'k'))
  }
})

t.test('a peek reports the retry time of the exhausted bandwidth', async (t) => {
  const { bandwidths } = HOUR
  const hour = world({ ...HOUR, bandwidths: [...bandwidths, { tokens: 5, perMs: 60_000 }] })
  t.ok(hour.admits(1, 'k', 5))
  const { fields } = until(hour, hour.take(1, [['q', 'k']], { mode: TAKE.peek }))!
  t.ok((fields[1] as number) <= 12_000, 'the per-minute bandwidth refills a token in 12 s')
})

t.test('tokens granted to a multi-quota take that is denied are returned within seconds', async (t) => {
  for (const at of [0, 1]) {
    const hour = world()
    hour.set('other', HOUR)
    t.match(until(hour, hour.take(at, [['other', 'k', 10]])), { code: OK })
    const both = hour.take(at, [
      ['q', 'k', 6],
      ['other', 'k', 1],
    ])
    t.match(until(hour, both), { code: ERRORS.QUOTA_EXCEEDED.wire })
    hour.clock.advance(3 * QUOTA_LIMITS.exchangeMs)
    t.equal(left(hour, 2), 10)
  }
})
