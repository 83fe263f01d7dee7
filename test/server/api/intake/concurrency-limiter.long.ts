/** The concurrency limiter in front of a simulated member: what it admits under overload, and for which principals. */
import { CRITICALITY, OP } from '@leasehold/protocol'
import { ConcurrencyLimiter } from '#server/api/intake/limiter/concurrency-limiter.js'
import { LIMITER } from '#server/api/intake/limits.js'
import t from '#tap'
import { scaled } from '../../../support/effort.js'
import { type MemberOptions, SimulatedMember } from './simulated-load.js'

/** A container with a quarter of a core: the member runs for 25 ms of every 100 ms. */
const QUARTER: MemberOptions = { changeMs: 1 / 16, rejectionMs: 1 / 600, runMs: 25 }
const CAPACITY = 4_000

/** A quarter of a core with measured costs: large batches are cheaper per write, and garbage is collected. */
const CONTAINER: MemberOptions = {
  changeMs: 0.028,
  batchMs: 1.2,
  rejectionMs: 0.003,
  gcEveryMs: 700,
  gcMs: 20,
  runMs: 25,
}
/** The same CPU share as CONTAINER, with a shorter quota period. */
const SLOW: MemberOptions = { ...CONTAINER, periodMs: 20, runMs: 5 }
/** Writes per second that CONTAINER and SLOW sustain without a limiter at a p99 of 400 ms. */
const MEASURED = 7_600

const percentile = (all: readonly number[], share: number) =>
  Float64Array.from(all).sort()[Math.floor(all.length * share)]!

t.test('nothing is rejected at 0.9x capacity', async (t) => {
  t.equal(new SimulatedMember(QUARTER).run(scaled(20, 5), [{ perS: 0.9 * CAPACITY }]).rejected, 0)
  t.equal(new SimulatedMember({ changeMs: 1 / 70 }).run(scaled(5, 2), [{ perS: 63_000 }]).rejected, 0)
})

t.test('garbage collection pauses cause no rejections below capacity', async (t) => {
  for (const options of [CONTAINER, SLOW])
    t.equal(new SimulatedMember(options).run(scaled(60), [{ perS: 0.8 * MEASURED }]).rejected, 0)
})

t.test('a disk that is slow from the start is not mistaken for queueing delay', async (t) => {
  for (const flushMs of [20, 40, 80, 150])
    t.equal(new SimulatedMember({ changeMs: 1 / 70, flushMs }).run(10, [{ perS: 10_000 }]).rejected, 0, `${flushMs} ms`)
})

t.test('the p99 of admitted writes at 2x capacity is at most twice that at 0.9x', async (t) => {
  for (const options of [CONTAINER, SLOW]) {
    const calm = new SimulatedMember(options).run(scaled(20, 5), [{ perS: 0.9 * MEASURED }])
    const member = new SimulatedMember(options)
    member.run(3, [{ perS: 2 * MEASURED }])
    const busy = member.run(scaled(20, 5), [{ perS: 2 * MEASURED }])
    t.ok(percentile(busy.latencyMs, 0.99) <= 2 * percentile(calm.latencyMs, 0.99))
  }
})

t.test('goodput stays near capacity under overload', async (t) => {
  for (const [times, least] of [
    [2, 0.9],
    [5, 0.8],
  ] as const) {
    const member = new SimulatedMember(QUARTER)
    member.run(3, [{ perS: times * CAPACITY }])
    const busy = member.run(scaled(20, 5), [{ perS: times * CAPACITY }])
    t.ok(busy.goodputPerS >= least * CAPACITY, `${busy.goodputPerS} writes/s at ${times}x`)
  }
})

t.test('without the limiter, goodput collapses under the same load', async (t) => {
  const member = new SimulatedMember(QUARTER)
  member.limiter.check = () => null
  member.run(3, [{ perS: 2 * CAPACITY }])
  t.ok(
    member.run(10, [{ perS: 2 * CAPACITY }]).goodputPerS < 0.2 * CAPACITY,
    'otherwise this simulation proves nothing',
  )
})

t.test('the limit recovers within seconds after an overload', async (t) => {
  const member = new SimulatedMember(QUARTER)
  member.run(10, [{ perS: 10 * CAPACITY }])
  member.run(3, [{ perS: 0.8 * CAPACITY }])
  t.equal(member.run(10, [{ perS: 0.8 * CAPACITY }]).rejected, 0)
  t.equal(member.limiter.limit, LIMITER.inFlightMax)
})

t.test('a burst after a pause is admitted, however slow the previous burst was', async (t) => {
  const limiter = new ConcurrencyLimiter()
  const principal = limiter.register('one')
  for (const atMs of [0, 5_000, 10_000]) {
    limiter.noteArrival(atMs)
    let rejected = 0
    for (let i = 0; i < 1_000; i++) {
      if (limiter.check(OP.acquire, 1, CRITICALITY.default, principal, 10_000) === null) limiter.begin(principal, 4)
      else rejected++
    }
    t.equal(rejected, 0, `after ${atMs} ms`)
    for (let done = 0; limiter.inFlight > 0; limiter.end(principal, 4)) {
      const tookMs = 10 * Math.ceil(++done / 10)
      limiter.recordLatency(atMs + tookMs, tookMs)
    }
  }
})

t.test('the limit follows a member that slows down and speeds up again', async (t) => {
  const member = new SimulatedMember({ changeMs: 0.1 })
  member.run(3, [{ perS: 7_000 }])
  member.changeMs = 0.25
  member.run(2, [{ perS: 7_000 }])
  t.ok(member.run(8, [{ perS: 7_000 }]).goodputPerS > 3_600, '90% of its capacity of 4,000/s')
  member.changeMs = 0.1
  member.run(3, [{ perS: 7_000 }])
  t.equal(member.run(5, [{ perS: 7_000 }]).rejected, 0)
})

t.test('network latency between members is not mistaken for queueing delay', async (t) => {
  const member = new SimulatedMember({ changeMs: 1 / 70, flushMs: 80 })
  member.run(3, [{ perS: 100 }])
  t.equal(member.run(scaled(10, 3), [{ perS: 20_000 }]).rejected, 0)
  const started = new SimulatedMember({ changeMs: 1 / 70, flushMs: 80 })
  started.run(5, [{ perS: 20_000 }])
  t.equal(started.run(scaled(10, 3), [{ perS: 20_000 }]).rejected, 0, 'also with full load from the start')
})

t.test('a heavy client takes little goodput from the others', async (t) => {
  const others = Array.from({ length: 9 }, (_, i) => ({ perS: 0.08 * CAPACITY, principal: `other-${i}` }))
  const member = new SimulatedMember(QUARTER)
  const load = [...others, { perS: 2 * CAPACITY, principal: 'heavy' }]
  member.run(3, load)
  const { servedByPrincipal } = member.run(10, load)
  for (const { principal, perS } of others)
    t.ok(servedByPrincipal.get(principal)! >= 0.95 * perS * 10, `${principal}: ${servedByPrincipal.get(principal)}`)
})

/** Fifty principals that share `perS`. They stay registered from one run to the next. */
function crowd({ limiter }: SimulatedMember, perS: number) {
  return Array.from({ length: 50 }, (_, i) => ({
    perS: perS / 50,
    principal: limiter.register(`other-${i}`).principal,
  }))
}

t.test(
  'a heavy client at most doubles the latency of light clients, which are admitted even at the lowest limit',
  async (t) => {
    const member = new SimulatedMember(SLOW)
    const others = crowd(member, 0.5 * MEASURED)
    const before = member.run(3, others).worstMsByPrincipal.get('other-49')!
    const load = [{ perS: MEASURED, principal: member.limiter.register('heavy').principal }, ...others]
    member.run(3, load)
    const beside = member.run(3, load).worstMsByPrincipal.get('other-49')!
    t.ok(beside <= 2 * before, `${beside} ms, and ${before} ms before`)
    member.limiter.limit = LIMITER.inFlightMin
    const modest = member.limiter.register('other-49')
    for (let i = 0; i < LIMITER.inFlightMin; i++) member.limiter.begin(modest, 4)
    const rejection = member.limiter.check(OP.acquire, 1, CRITICALITY.default, modest, 1_000)
    t.equal(rejection, null, 'a burst, at the lowest limit')
  },
)

t.test('a member that is slow for half a second catches up without rejections', async (t) => {
  const member = new SimulatedMember(SLOW)
  const load = crowd(member, 0.5 * MEASURED)
  member.run(4, load)
  member.changeMs *= 5
  const { rejected } = member.run(0.5, load)
  member.changeMs /= 5
  t.equal(rejected + member.run(2, load).rejected, 0)
})

t.test('a member that loses half its CPU for two seconds catches up without rejections', async (t) => {
  const member = new SimulatedMember(SLOW)
  const load = crowd(member, 0.7 * MEASURED)
  member.run(6, load)
  member.changeMs *= 2
  const { rejected } = member.run(2, load)
  member.changeMs /= 2
  t.equal(rejected + member.run(3, load).rejected, 0)
})

t.test('a sudden surge admits no more than is served before the deadline', async (t) => {
  const member = new SimulatedMember({ ...SLOW, batchCommands: 384 })
  member.run(4, crowd(member, 0.5 * MEASURED))
  const { worstMsByPrincipal } = member.run(3, crowd(member, 3 * MEASURED))
  const worstMs = Math.max(...worstMsByPrincipal.values())
  t.ok(worstMs < 1_000, `${worstMs} ms`)
})

t.test('renewals that bypass a queue do not hide it', async (t) => {
  const limiter = new ConcurrencyLimiter()
  const principal = limiter.register('one')
  for (let i = 0; i < 900; i++) limiter.begin(principal, 4)
  for (let nowMs = 0; nowMs < 1_000; nowMs++) {
    limiter.recordLatency(nowMs, 900)
    limiter.recordLatency(nowMs, 5, true)
  }
  t.equal(limiter.queueMs, 900)
  t.equal(limiter.check(OP.acquire, 1, CRITICALITY.default, principal, 10_000), 'busy')
})

t.test('a lull during an overload does not raise the limit far', async (t) => {
  const member = new SimulatedMember(QUARTER)
  member.run(4, crowd(member, 3 * CAPACITY))
  const { limit } = member.limiter
  member.run(2, crowd(member, 0.5 * CAPACITY))
  t.ok(member.limiter.limit < CAPACITY / 2, `${limit}, then ${member.limiter.limit}`)
})

t.test('a disk that becomes slow during an overload causes no rejections afterwards', async (t) => {
  const member = new SimulatedMember({ changeMs: 0.25 })
  member.run(3, crowd(member, 2 * CAPACITY))
  member.flushMs = 100
  member.run(10, crowd(member, 0.5 * CAPACITY))
  t.equal(member.run(2, crowd(member, 0.5 * CAPACITY)).rejected, 0)
})

/** A limiter with the given limit, and `inFlight` writes of other principals. */
function filledLimiter(limit: number, inFlight: number): ConcurrencyLimiter {
  const limiter = new ConcurrencyLimiter()
  limiter.limit = limit
  const others = Array.from({ length: 4 }, (_, i) => limiter.register(`other-${i}`))
  for (let i = 0; i < inFlight; i++) limiter.begin(others[i % 4]!, 4)
  return limiter
}

t.test('renewals and releases are admitted at any load', async (t) => {
  const limiter = filledLimiter(1_000, 5_000)
  const principal = limiter.register('holder')
  for (let i = 0; i < 1_000; i++) limiter.begin(principal, 1)
  for (const op of [OP.renew, OP.release, OP.transfer, OP.cancelWait, OP.workerCheckIn])
    t.equal(limiter.check(op, 1, CRITICALITY.sheddable, principal, 1), null)
  t.equal(limiter.check(OP.acquire, 1, CRITICALITY.critical, principal, 10_000), 'busy')
})

t.test('requests of lower criticality are rejected first, writes and reads alike', async (t) => {
  const decisions = (inFlight: number, op: 1 | 16 | 22, attempt = 1) => {
    const limiter = filledLimiter(1_000, inFlight)
    const principal = limiter.register('one')
    for (let i = 0; i < 450; i++) limiter.begin(principal, i < 60 ? 4 : 3)
    return [CRITICALITY.sheddable, CRITICALITY.default, CRITICALITY.critical].map((criticality) =>
      limiter.check(op, attempt, criticality, principal, 10_000),
    )
  }
  t.strictSame(decisions(0, OP.acquire), ['share', 'share', null])
  t.strictSame(decisions(50, OP.acquire), ['busy', 'share', null])
  t.strictSame(decisions(50, OP.acquire, 2), ['busy', null, null], 'a retry is preferred to a first attempt')
  t.strictSame(decisions(900, OP.acquire), ['busy', 'busy', null])
  for (const op of [OP.get, OP.take]) {
    const whenBusy = decisions(900, op)
    t.strictSame(whenBusy, ['busy', null, null], 'a request that bypasses the log is rejected only if it is sheddable')
    t.strictSame(decisions(0, op), [null, null, null])
  }
})

t.test('the fair share does not apply to sheddable requests', async (t) => {
  const limiter = filledLimiter(1_000, 600)
  const principal = limiter.register('one')
  t.equal(limiter.check(OP.acquire, 1, CRITICALITY.sheddable, principal, 10_000), 'busy')
  t.equal(limiter.check(OP.acquire, 1, CRITICALITY.default, principal, 10_000), null)
})

t.test('a heavy client is fully served again once the member has spare capacity', async (t) => {
  for (const burst of [1, 1_000]) {
    const member = new SimulatedMember({ changeMs: 0.04, queuedMsMax: LIMITER.queuedMsMax })
    const load = [
      { perS: 3_000, burst, principal: member.limiter.register('large').principal },
      ...crowd(member, 1_000),
    ]
    member.run(2, load)
    Object.assign(member, { changeMs: 1 }).run(5, load)
    t.ok(member.limiter.heavyRejected > 0, 'it was classified as heavy')
    Object.assign(member, { changeMs: 0.04 }).run(5, load)
    t.equal(member.run(3, load).rejected, 0, `in bursts of ${burst}`)
  }
})

t.test('a write that cannot finish before its deadline is rejected', async (t) => {
  const limiter = new ConcurrencyLimiter()
  const principal = limiter.register('one')
  const check = (remainingMs: number) => limiter.check(OP.acquire, 1, CRITICALITY.default, principal, remainingMs)
  for (let i = 0; i < 100; i++) limiter.begin(principal, 4)
  for (const nowMs of [1_000, 1_200]) for (let i = 0; i < 50; i++) limiter.recordLatency(nowMs, 20)
  t.equal(check(15), 'late')
  t.equal(check(25), null)
  t.equal(limiter.queueMs, 20)
  for (let i = 0; i < 100; i++) limiter.end(principal, 4)
  t.equal(check(15), null, 'admitted when nothing is in flight')
  t.equal(limiter.queueMs, 0)
})

t.test('a principal is forgotten with its last dispatcher', async (t) => {
  const limiter = new ConcurrencyLimiter()
  const principal = limiter.register('one')
  t.equal(limiter.register('one'), principal)
  limiter.unregister(principal)
  t.equal(limiter.principalCount, 1)
  limiter.unregister(principal)
  t.equal(limiter.principalCount, 0)
})
