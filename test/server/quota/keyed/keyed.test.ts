/** Per-key quotas on three members: each key has one bucket, whichever member is asked and whichever is the leader. */
import { ERRORS, EXCEEDED, OK, TAKE, TAKEN } from '@leasehold/protocol'
import { QUOTA_LIMITS } from '@leasehold/server/quota'
import t from '#tap'
import { scaled } from '../../../support/effort.js'
import { detailOf, takenOf } from '../../../support/replies.js'
import { isDenied, type Outcome, PER_KEY, QuotaCluster } from './fixture.js'

/** Waits for a read barrier and the retries that follow it. */
const afterBarrier = () => new Promise((resolve) => setImmediate(resolve))

const LIMIT_PER_S = 100
const BURST = 100

/** Takes of one key by one member, evenly spread. */
interface Stream {
  readonly key: string
  readonly at: number
  readonly perS: number
}

interface Tally {
  sent: number
  admitted: number
  denied: number
  other: number
}

/** Runs the streams for `forMs`, and tallies the outcomes per key. */
function play(cluster: QuotaCluster, streams: readonly Stream[], forMs: number, everyStep = (_ms: number) => {}) {
  const tallies = new Map<string, Tally>()
  const due = streams.map(({ perS }) => (1_000 / perS) * cluster.random.next())
  const done = (tally: Tally) => (outcome: Outcome) => {
    if (outcome.code === OK) tally.admitted++
    else if (isDenied(outcome)) tally.denied++
    else tally.other++
  }
  for (const { key } of streams) tallies.set(key, { sent: 0, admitted: 0, denied: 0, other: 0 })
  for (let ms = 0; ms < forMs; ms++) {
    for (const [index, { key, at, perS }] of streams.entries()) {
      for (; due[index]! <= ms; due[index]! += 1_000 / perS) {
        const tally = tallies.get(key)!
        tally.sent++
        cluster.take(at, [['q', key]], { done: done(tally) })
      }
    }
    everyStep(ms)
    cluster.clock.advance(1)
  }
  cluster.clock.advance(2_000)
  return tallies
}

function spread(key: string, perS: number): Stream[] {
  return [0, 1, 2].map((at) => ({ key, at, perS: perS / 3 }))
}

t.test('keys above the limit are held to it, and keys below it are never denied', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q')
  const seconds = scaled(40, 4)
  const streams = [
    ...spread('hot-spread', 3_000),
    { key: 'hot-here', at: 0, perS: 500 },
    { key: 'hot-there', at: 1, perS: 500 },
    { key: 'hot-there', at: 2, perS: 10 },
    ...spread('over-spread', 140),
    { key: 'over', at: 2, perS: 125 },
    ...spread('half', 95),
    { key: 'half-there', at: 1, perS: 95 },
    ...Array.from({ length: 200 }, (_, n) => ({ key: `light-${n}`, at: n % 3, perS: 3 })),
  ]
  const tallies = play(cluster, streams, seconds * 1_000)
  for (const [key, { sent, admitted, denied, other }] of tallies) {
    t.equal(sent, admitted + denied, `${key} is answered, ${other} with errors`)
    if (key.startsWith('half') || key.startsWith('light')) t.equal(denied, 0, `${key} is below the limit`)
    else {
      const bound = BURST + LIMIT_PER_S * seconds
      t.ok(admitted <= bound + 1 && admitted >= bound * 0.97, `${key}: ${admitted} admitted of ${bound}`)
    }
  }
})

t.test('a fast-refilling limit is exceeded by at most one burst per leader change', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q')
  const seconds = 30
  const streams = [
    ...spread('hot', scaled(1_000, 200)),
    { key: 'below', at: 1, perS: 48 },
    { key: 'below-led', at: 0, perS: 48 },
  ]
  const changes = [5_000, 12_000, 20_000]
  const tallies = play(cluster, streams, seconds * 1_000, (ms) => {
    if (changes.includes(ms)) cluster.elect(null)
    // There is no leader for 700 ms.
    const since = changes.findIndex((at) => at + 700 === ms)
    if (since >= 0) cluster.elect((since + 1) % 3)
  })
  for (const [key, { sent, admitted, denied }] of tallies) {
    t.equal(sent, admitted + denied, `${key} is answered`)
    if (key !== 'hot') t.equal(denied, 0, key)
  }
  const { admitted } = tallies.get('hot')!
  const bound = BURST + LIMIT_PER_S * seconds
  t.ok(admitted <= bound + changes.length * BURST, `${admitted} admitted`)
  t.ok(admitted >= (bound - LIMIT_PER_S * 0.7 * changes.length) * 0.97, `${admitted} admitted`)
})

t.test('lost messages neither exceed the limit nor cause denials below it', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q')
  const seconds = scaled(20, 8)
  const streams = [...spread('hot', 600), { key: 'half', at: 1, perS: 45 }]
  const tallies = play(cluster, streams, seconds * 1_000, (ms) => {
    cluster.replicas[1]!.partitioned = ms % 4_000 < 300
  })
  const hot = tallies.get('hot')!
  t.ok(hot.admitted <= BURST + LIMIT_PER_S * seconds + 1, `${hot.admitted} admitted`)
  t.ok(hot.admitted >= (BURST + LIMIT_PER_S * seconds) * 0.9, `${hot.admitted} admitted`)
  t.equal(tallies.get('half')!.denied, 0)
  t.equal(tallies.get('half')!.other, 0)
})

t.test('without a leader, takes wait, then fail with NO_QUORUM or are admitted if the quota fails open', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q')
  cluster.set('open', { ...PER_KEY, whenUnavailable: 'allow' })
  cluster.set('shade', { ...PER_KEY, shadow: true })
  cluster.elect(null)
  const calls = (['q', 'open', 'shade'] as const).map((quota) => cluster.take(1, [[quota, 'heavy', 50]]))
  cluster.clock.advance(QUOTA_LIMITS.unavailableMs - 50)
  for (const { outcome } of calls) t.equal(outcome, null, 'they wait for a leader')
  cluster.clock.advance(100)
  t.same(
    calls.map(({ outcome }) => outcome!.code),
    [ERRORS.NO_QUORUM.wire, OK, OK],
  )
  t.same(
    calls.slice(1).map(({ outcome }) => TAKEN.decode(outcome!.fields).how),
    ['unavailable', 'unavailable'],
  )
  cluster.elect(1)
  t.ok(cluster.admits(1, 'heavy', 50))
})

t.test('a take that waits for a leader is served by the next one, even if that is its own member', async (t) => {
  for (const next of [1, 2]) {
    const cluster = new QuotaCluster()
    cluster.set('q')
    cluster.elect(null)
    const call = cluster.take(1, [['q', 'heavy', 60]])
    cluster.clock.advance(500)
    t.equal(call.outcome, null)
    cluster.elect(next)
    cluster.clock.advance(100)
    t.equal(call.outcome?.code, OK, `n${next} leads`)
    t.equal(TAKEN.decode(call.outcome!.fields).how, 'key')
  }
})

t.test('a response from a deposed leader is ignored', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q')
  cluster.delayMs = 40
  const call = cluster.take(1, [['q', 'heavy', 60]])
  cluster.clock.advance(45)
  cluster.elect(2)
  cluster.clock.advance(45)
  t.equal(call.outcome, null, 'the response of the old leader arrived after the change')
  cluster.clock.advance(200)
  t.equal(call.outcome?.code, OK)
})

t.test('a denial has a retry time, and is cached until then', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q')
  t.ok(cluster.admits(1, 'k', 100))
  const sentBefore = cluster.sent.length
  const first = cluster.take(1, [['q', 'k', 10]])
  cluster.clock.advance(10)
  t.equal(first.outcome?.code, ERRORS.QUOTA_EXCEEDED.wire)
  const { retryAfterMs, remaining, limit } = EXCEEDED.decode(first.outcome!.fields)
  t.ok(retryAfterMs >= 80 && retryAfterMs <= 140, `${retryAfterMs}`)
  t.match([remaining, limit], [0, 100])
  const sent = cluster.sent.length
  t.ok(sent > sentBefore)
  const second = cluster.take(1, [['q', 'k', 10]])
  t.equal(second.outcome?.code, ERRORS.QUOTA_EXCEEDED.wire, 'at once')
  t.equal(cluster.sent.length, sent, 'the leader was not asked')
  cluster.clock.advance(retryAfterMs + 5)
  t.ok(cluster.admits(1, 'k', 10))
})

t.test('upTo takes, peeks and multi-quota takes work with keys', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q')
  cluster.set('r', { ...PER_KEY, bandwidths: [{ tokens: 10, perMs: 1_000, burst: 10 }] })
  const until = (call: { outcome: Outcome | null }) => {
    for (let ms = 0; call.outcome === null && ms < 1_000; ms++) cluster.clock.advance(1)
    return call.outcome!
  }
  const peek = (at: number) => until(cluster.take(at, [['q', 'k']], { mode: TAKE.peek })).fields
  t.match(peek(1), [0, 100, 100, 0, 'key', 10, 1_000])
  t.match(takenOf(until(cluster.take(1, [['q', 'k', 80]]))), { taken: 80 })
  t.match(takenOf(until(cluster.take(2, [['q', 'k', 90]], { mode: TAKE.upTo }))), { taken: 20 })
  t.match(until(cluster.take(2, [['q', 'k', 90]], { mode: TAKE.upTo })), { code: ERRORS.QUOTA_EXCEEDED.wire })
  t.match(peek(2), [/used up/, Number, 0, 100, 996, 'q', 1_000], 'as a take would be answered')
  t.equal(takenOf(until(cluster.take(2, [['q', 'fresh', 200]], { mode: TAKE.upTo })))?.taken, 100, 'above the burst')

  const both = until(
    cluster.take(1, [
      ['q', 'a', 5],
      ['r', 'a', 5],
      ['r', 'b', 1],
      ['r', 'a', 5],
    ]),
  )
  t.match(takenOf(both), { taken: 5 })
  t.match(
    until(
      cluster.take(2, [
        ['q', 'a', 5],
        ['r', 'a', 1],
      ]),
    ),
    { code: ERRORS.QUOTA_EXCEEDED.wire },
  )
  cluster.clock.advance(5_000)
  t.match(
    until(
      cluster.take(0, [
        ['q', 'a', 95],
        ['r', 'a', 1],
      ]),
    ),
    { code: OK },
    'the unused tokens were returned',
  )
})

t.test('unused tokens are returned only once', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q')
  cluster.set('r', { ...PER_KEY, bandwidths: [{ tokens: 1, perMs: 60_000, burst: 1 }] })
  t.ok(cluster.admits(1, 'k', 60))
  cluster.take(1, [['r', 'k']])
  cluster.clock.advance(10)
  let admitted = 60
  const startMs = cluster.nowMs
  const bound = () => BURST + (LIMIT_PER_S * (cluster.nowMs - startMs)) / 1_000
  // Quota r is exhausted, so the tokens granted from q are returned in every iteration.
  for (let times = 0; times < 20; times++) {
    cluster.take(1, [
      ['q', 'k', 30],
      ['r', 'k'],
    ])
    cluster.clock.advance(QUOTA_LIMITS.keyHeldMs + 100)
    while (admitted <= bound() && cluster.admits(1, 'k', 10)) admitted += 10
  }
  t.ok(admitted <= bound() && admitted >= bound() * 0.9, `${admitted} admitted of ${bound()}`)
})

t.test('invalid takes are rejected before anything is taken', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q')
  cluster.set('plain', { bandwidths: PER_KEY.bandwidths })
  const rejection = async (quota: string, key: string | null, cost = 1) => {
    const call = cluster.take(1, [[quota, key, cost]])
    await afterBarrier()
    return [call.outcome?.code, detailOf(call.outcome!)]
  }
  t.match(await rejection('q', null), [ERRORS.INVALID_ARGUMENT.wire, /per-key quota: specify a key/])
  t.match(await rejection('plain', 'k'), [ERRORS.INVALID_ARGUMENT.wire, /takes no key/])
  t.match(await rejection('q', 'k', 101), [ERRORS.INVALID_ARGUMENT.wire, /can never be admitted: q admits 100 at once/])
  t.match(await rejection('x', 'k'), [ERRORS.QUOTA_NOT_FOUND.wire, /no quota x/])
})

t.test('a member catches up with committed changes before it rejects a take as invalid', async (t) => {
  const cluster = new QuotaCluster()
  cluster.unapplied.push(() => cluster.set('fresh'))
  const calls = [cluster.take(1, [['fresh', 'k']]), cluster.take(2, [['fresh', 'k', 101]])]
  t.same(
    calls.map(({ outcome }) => outcome),
    [null, null],
  )
  await afterBarrier()
  cluster.clock.advance(20)
  t.match(
    calls.map(({ outcome }) => outcome?.code),
    [OK, ERRORS.INVALID_ARGUMENT.wire],
  )
})

t.test('a key that is mapped to another quota takes from that quota', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('gold', { bandwidths: [{ tokens: 500, perMs: 1_000 }] })
  cluster.set('q', { ...PER_KEY, keys: [['vip', 'gold']] })
  const before = cluster.draws
  cluster.take(1, [['q', 'vip', 400]])
  cluster.clock.advance(20)
  t.equal(cluster.draws, before + 1)
  const much = cluster.take(1, [['q', 'vip', 501]])
  const other = cluster.take(1, [['q', 'ordinary', 400]])
  await afterBarrier()
  t.match(
    [much.outcome?.code, detailOf(much.outcome!)],
    [ERRORS.INVALID_ARGUMENT.wire, /never be admitted: q admits 500/],
  )
  t.same(
    cluster.take(1, [['q', 'vip']], { mode: TAKE.peek }).outcome?.fields.slice(2, 5),
    [0, 500, 1_000],
    'the limit is that of the mapped quota',
  )
  t.equal(other.outcome?.code, ERRORS.INVALID_ARGUMENT.wire)
})

t.test('every member reports the top keys of the whole cluster', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q')
  cluster.set('r')
  const streams = [...spread('big', 300), { key: 'mid', at: 2, perS: 100 }, { key: 'small', at: 1, perS: 10 }]
  play(cluster, streams, 60_000)
  for (const service of cluster.services) {
    const { keys, totalPerS } = service.top({ name: 'q', limit: 2 })
    t.match(keys, [{ key: 'big' }, { key: 'mid' }])
    const [big, mid] = keys
    t.ok(Math.abs(big!.ratePerS - 300) < 20 && Math.abs(mid!.ratePerS - 100) < 8, `${big!.ratePerS}, ${mid!.ratePerS}`)
    t.ok(Math.abs(totalPerS - 410) < 25, `${totalPerS}`)
    t.match(service.top({ name: 'r', limit: 2 }), { keys: [], totalPerS: 0 })
  }
  t.throws(() => cluster.services[0]!.top({ name: 'x', limit: 1 }), { code: 'QUOTA_NOT_FOUND' })
  cluster.set('plain', { bandwidths: PER_KEY.bandwidths })
  t.throws(() => cluster.services[0]!.top({ name: 'plain', limit: 1 }), { code: 'INVALID_ARGUMENT' })
})

t.test('a changed limit takes effect, and a deleted quota is forgotten', async (t) => {
  const cluster = new QuotaCluster()
  cluster.set('q')
  const streams = spread('hot', scaled(900, 300))
  play(cluster, streams, 5_000)
  cluster.set('q', { ...PER_KEY, bandwidths: [{ tokens: 10, perMs: 1_000, burst: 10 }] })
  const { admitted } = play(cluster, streams, 10_000).get('hot')!
  t.ok(admitted <= 110 && admitted >= 100, `${admitted} admitted`)
  cluster.quotas.delete('q')
  const late = cluster.take(1, [['q', 'hot']])
  await afterBarrier()
  t.match(late.outcome, { code: ERRORS.QUOTA_NOT_FOUND.wire })
  cluster.clock.advance(QUOTA_LIMITS.summaryTtlMs + 2 * QUOTA_LIMITS.syncMs)
  cluster.set('q')
  t.same(cluster.services[1]!.top({ name: 'q', limit: 5 }), { keys: [], totalPerS: 0 })
})
