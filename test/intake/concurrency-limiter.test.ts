/** The gate in front of a member in miniature, in virtual time: what it lets through when more is asked than can be done, and for whom. */
import { CRITICALITY, OP } from '@leasehold/protocol'
import t from 'tap'
import { ConcurrencyLimiter } from '#server/intake/limiter/concurrency-limiter.js'
import { GATE } from '#server/intake/limits.js'
import { GateWorld, type WorldOptions } from './simulated-load.js'

/** Held to a quarter of a core, as in a container: it runs for 25 ms of each 100. */
const QUARTER: WorldOptions = { changeMs: 1 / 16, refusalMs: 1 / 600, runMs: 25 }
const CAPACITY = 4_000

/** The same as it was measured: large batches are cheaper, and garbage is collected. */
const CONTAINER: WorldOptions = {
  changeMs: 0.028,
  batchMs: 1.2,
  refusalMs: 0.003,
  elseEveryMs: 700,
  elseMs: 20,
  runMs: 25,
}
/** The same share, in shorter pieces. */
const SLOW: WorldOptions = { ...CONTAINER, periodMs: 20, runMs: 5 }
/** What either can do without a gate while 99 % are served within 400 ms. */
const MEASURED = 7_600

const percentile = (sorted: readonly number[], share: number): number => sorted[Math.floor(sorted.length * share)]!

t.test('nothing is turned away at 0.9 of what the member can do', async (t) => {
  t.equal(new GateWorld(QUARTER).run(20, [{ perS: 0.9 * CAPACITY }]).refused, 0)
  t.equal(new GateWorld({ changeMs: 1 / 70 }).run(5, [{ perS: 63_000 }]).refused, 0)
})

t.test('nor is anything because the member collects garbage, and is behind for a while', async (t) => {
  for (const options of [CONTAINER, SLOW])
    t.equal(new GateWorld(options).run(60, [{ perS: 0.8 * MEASURED }]).refused, 0)
})

t.test('a disk that is slow from the first moment on is no queue', async (t) => {
  for (const flushMs of [20, 40, 80, 150])
    t.equal(new GateWorld({ changeMs: 1 / 70, flushMs }).run(10, [{ perS: 10_000 }]).refused, 0, `${flushMs} ms`)
})

t.test('those who are let in by a busy member wait no longer than twice as long as before', async (t) => {
  for (const options of [CONTAINER, SLOW]) {
    const calm = new GateWorld(options).run(20, [{ perS: 0.9 * MEASURED }])
    const world = new GateWorld(options)
    world.run(3, [{ perS: 2 * MEASURED }])
    const busy = world.run(20, [{ perS: 2 * MEASURED }])
    t.ok(percentile(busy.latencyMs, 0.99) <= 2 * percentile(calm.latencyMs, 0.99))
  }
})

t.test('offered more than it can do, it does what it can', async (t) => {
  for (const [times, least] of [
    [2, 0.9],
    [5, 0.8],
  ] as const) {
    const world = new GateWorld(QUARTER)
    world.run(3, [{ perS: times * CAPACITY }])
    const busy = world.run(20, [{ perS: times * CAPACITY }])
    t.ok(busy.inTimePerS >= least * CAPACITY, `${busy.inTimePerS} a second at ${times} times`)
  }
})

t.test('without a gate the same load would leave nothing', async (t) => {
  const world = new GateWorld(QUARTER)
  world.gate.judge = () => null
  world.run(3, [{ perS: 2 * CAPACITY }])
  t.ok(world.run(10, [{ perS: 2 * CAPACITY }]).inTimePerS < 0.2 * CAPACITY, 'or else this world proves nothing')
})

t.test('it is itself again seconds after the load has gone', async (t) => {
  const world = new GateWorld(QUARTER)
  world.run(10, [{ perS: 10 * CAPACITY }])
  world.run(3, [{ perS: 0.8 * CAPACITY }])
  t.equal(world.run(10, [{ perS: 0.8 * CAPACITY }]).refused, 0)
  t.equal(world.gate.limit, GATE.inFlightMax)
})

t.test('a burst after a pause is let in, whatever the burst before came to', async (t) => {
  const gate = new ConcurrencyLimiter()
  const party = gate.join('one')
  for (const atMs of [0, 5_000, 10_000]) {
    gate.wake(atMs)
    let refused = 0
    for (let i = 0; i < 1_000; i++) {
      if (gate.judge(OP.acquire, 1, CRITICALITY.default, party, 10_000) === null) gate.begin(party, 4)
      else refused++
    }
    t.equal(refused, 0, `after ${atMs} ms`)
    for (let done = 0; gate.inFlight > 0; gate.end(party, 4)) {
      const tookMs = 10 * Math.ceil(++done / 10)
      gate.finished(atMs + tookMs, tookMs)
    }
  }
})

t.test('a member that becomes slower is asked for less, and for more once it is quick again', async (t) => {
  const world = new GateWorld({ changeMs: 0.1 })
  world.run(3, [{ perS: 7_000 }])
  world.changeMs = 0.25
  world.run(2, [{ perS: 7_000 }])
  t.ok(world.run(8, [{ perS: 7_000 }]).inTimePerS > 3_600, 'nine tenths of the 4,000 that it can do')
  world.changeMs = 0.1
  world.run(3, [{ perS: 7_000 }])
  t.equal(world.run(5, [{ perS: 7_000 }]).refused, 0)
})

t.test('far members are no queue', async (t) => {
  const world = new GateWorld({ changeMs: 1 / 70, flushMs: 80 })
  world.run(3, [{ perS: 100 }])
  t.equal(world.run(10, [{ perS: 20_000 }]).refused, 0)
  const started = new GateWorld({ changeMs: 1 / 70, flushMs: 80 })
  started.run(5, [{ perS: 20_000 }])
  t.equal(started.run(10, [{ perS: 20_000 }]).refused, 0, 'nor where many ask from the first moment on')
})

t.test('who asks for a hundred times his share takes little from the others', async (t) => {
  const others = Array.from({ length: 9 }, (_, i) => ({ perS: 0.08 * CAPACITY, principal: `other-${i}` }))
  const world = new GateWorld(QUARTER)
  const load = [...others, { perS: 2 * CAPACITY, principal: 'greedy' }]
  world.run(3, load)
  const { inTimeOf } = world.run(10, load)
  for (const { principal, perS } of others)
    t.ok(inTimeOf.get(principal)! >= 0.95 * perS * 10, `${principal}: ${inTimeOf.get(principal)}`)
})

/** Fifty who ask for so much together. They stay connected from one run to the next. */
function crowd({ gate }: GateWorld, perS: number) {
  return Array.from({ length: 50 }, (_, i) => ({ perS: perS / 50, principal: gate.join(`other-${i}`).principal }))
}

t.test('nor do they wait for more than twice as long because of him, or pay for him in a slow moment', async (t) => {
  const world = new GateWorld(SLOW)
  const others = crowd(world, 0.5 * MEASURED)
  const before = world.run(3, others).worstMsOf.get('other-49')!
  const load = [{ perS: MEASURED, principal: world.gate.join('greedy').principal }, ...others]
  world.run(3, load)
  const beside = world.run(3, load).worstMsOf.get('other-49')!
  t.ok(beside <= 2 * before, `${beside} ms, and ${before} ms before`)
  world.gate.limit = GATE.inFlightMin
  const modest = world.gate.join('other-49')
  for (let i = 0; i < GATE.inFlightMin; i++) world.gate.begin(modest, 4)
  t.equal(world.gate.judge(OP.acquire, 1, CRITICALITY.default, modest, 1_000), null, 'a burst, at the lowest limit')
})

t.test('a member that is slow for half a second catches up, and refuses nobody', async (t) => {
  const world = new GateWorld(SLOW)
  const load = crowd(world, 0.5 * MEASURED)
  world.run(4, load)
  world.changeMs *= 5
  const { refused } = world.run(0.5, load)
  world.changeMs /= 5
  t.equal(refused + world.run(2, load).refused, 0)
})

t.test('nor does one whose storage takes half of its processor for two seconds', async (t) => {
  const world = new GateWorld(SLOW)
  const load = crowd(world, 0.7 * MEASURED)
  world.run(6, load)
  world.changeMs *= 2
  const { refused } = world.run(2, load)
  world.changeMs /= 2
  t.equal(refused + world.run(3, load).refused, 0)
})

t.test('of a sudden surge no more is let in than is served in time', async (t) => {
  const world = new GateWorld({ ...SLOW, batchCommands: 384 })
  world.run(4, crowd(world, 0.5 * MEASURED))
  const { worstMsOf } = world.run(3, crowd(world, 3 * MEASURED))
  const worstMs = Math.max(...worstMsOf.values())
  t.ok(worstMs < 1_000, `${worstMs} ms`)
})

t.test('renewals that pass a queue do not hide it', async (t) => {
  const gate = new ConcurrencyLimiter()
  const party = gate.join('one')
  for (let i = 0; i < 900; i++) gate.begin(party, 4)
  for (let nowMs = 0; nowMs < 1_000; nowMs++) {
    gate.finished(nowMs, 900)
    gate.finished(nowMs, 5, true)
  }
  t.equal(gate.queueMs, 900)
  t.equal(gate.judge(OP.acquire, 1, CRITICALITY.default, party, 10_000), 'busy')
})

t.test('while many are refused, a lull does not open the door wide', async (t) => {
  const world = new GateWorld(QUARTER)
  world.run(4, crowd(world, 3 * CAPACITY))
  const { limit } = world.gate
  world.run(2, crowd(world, 0.5 * CAPACITY))
  t.ok(world.gate.limit < CAPACITY / 2, `${limit}, then ${world.gate.limit}`)
})

t.test('a disk that became slow during an overload does not keep the door shut afterwards', async (t) => {
  const world = new GateWorld({ changeMs: 0.25 })
  world.run(3, crowd(world, 2 * CAPACITY))
  world.flushMs = 100
  world.run(10, crowd(world, 0.5 * CAPACITY))
  t.equal(world.run(2, crowd(world, 0.5 * CAPACITY)).refused, 0)
})

/** A gate that takes so many, of which `inFlight` are on their way for others. */
function fullGate(limit: number, inFlight: number): ConcurrencyLimiter {
  const gate = new ConcurrencyLimiter()
  gate.limit = limit
  const others = Array.from({ length: 4 }, (_, i) => gate.join(`other-${i}`))
  for (let i = 0; i < inFlight; i++) gate.begin(others[i % 4]!, 4)
  return gate
}

t.test('who keeps a lease alive, or gives it back, is let in whatever there is', async (t) => {
  const gate = fullGate(1_000, 5_000)
  const party = gate.join('holder')
  for (let i = 0; i < 1_000; i++) gate.begin(party, 1)
  for (const op of [OP.renew, OP.release, OP.transfer, OP.cancelWait, OP.workerCheckIn])
    t.equal(gate.judge(op, 1, CRITICALITY.sheddable, party, 1), null)
  t.equal(gate.judge(OP.acquire, 1, CRITICALITY.critical, party, 10_000), 'busy')
})

t.test('those who would be missed less are turned away sooner, on whichever way they come', async (t) => {
  const judged = (inFlight: number, op: 1 | 16 | 22, attempt = 1) => {
    const gate = fullGate(1_000, inFlight)
    const party = gate.join('one')
    for (let i = 0; i < 450; i++) gate.begin(party, i < 60 ? 4 : 3)
    return [CRITICALITY.sheddable, CRITICALITY.default, CRITICALITY.critical].map((criticality) =>
      gate.judge(op, attempt, criticality, party, 10_000),
    )
  }
  t.strictSame(judged(0, OP.acquire), ['share', 'share', null])
  t.strictSame(judged(50, OP.acquire), ['busy', 'share', null])
  t.strictSame(judged(50, OP.acquire, 2), ['busy', null, null], 'who tries again has waited before')
  t.strictSame(judged(900, OP.acquire), ['busy', 'busy', null])
  for (const op of [OP.get, OP.take]) {
    t.strictSame(
      judged(900, op),
      ['busy', null, null],
      'what does not go through the log is served, if it is missed at all',
    )
    t.strictSame(judged(0, op), [null, null, null])
  }
})

t.test('nobody is owed room for what he can do without', async (t) => {
  const gate = fullGate(1_000, 600)
  const party = gate.join('one')
  t.equal(gate.judge(OP.acquire, 1, CRITICALITY.sheddable, party, 10_000), 'busy')
  t.equal(gate.judge(OP.acquire, 1, CRITICALITY.default, party, 10_000), null)
})

t.test('the largest client has all that he asks for again, once the member has room', async (t) => {
  for (const burst of [1, 1_000]) {
    const world = new GateWorld({ changeMs: 0.04, queuedMsMax: GATE.queuedMsMax })
    const load = [{ perS: 3_000, burst, principal: world.gate.join('large').principal }, ...crowd(world, 1_000)]
    world.run(2, load)
    Object.assign(world, { changeMs: 1 }).run(5, load)
    t.ok(world.gate.greedyRefused > 0, 'he was taken for greedy')
    Object.assign(world, { changeMs: 0.04 }).run(5, load)
    t.equal(world.run(3, load).refused, 0, `in bursts of ${burst}`)
  }
})

t.test('what could not be answered in time is not begun', async (t) => {
  const gate = new ConcurrencyLimiter()
  const party = gate.join('one')
  const judge = (remainingMs: number) => gate.judge(OP.acquire, 1, CRITICALITY.default, party, remainingMs)
  for (let i = 0; i < 100; i++) gate.begin(party, 4)
  for (const nowMs of [1_000, 1_200]) for (let i = 0; i < 50; i++) gate.finished(nowMs, 20)
  t.equal(judge(15), 'late')
  t.equal(judge(25), null)
  t.equal(gate.queueMs, 20)
  for (let i = 0; i < 100; i++) gate.end(party, 4)
  t.equal(judge(15), null, 'with nobody before it, it may be')
  t.equal(gate.queueMs, 0)
})

t.test('principals are forgotten with their last lane', async (t) => {
  const gate = new ConcurrencyLimiter()
  const party = gate.join('one')
  t.equal(gate.join('one'), party)
  gate.part(party)
  t.equal(gate.parties, 1)
  gate.part(party)
  t.equal(gate.parties, 0)
})
