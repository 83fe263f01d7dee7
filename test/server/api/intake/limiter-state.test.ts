/** The states of the concurrency limiter: the transition function, and the paths that simulated loads take. */

import { type LimiterState, nextState } from '#server/api/intake/limiter/concurrency-limiter.js'
import t from '#tap'
import { SimulatedMember } from './simulated-load.js'

const STATES: readonly LimiterState[] = ['open', 'catchingUp', 'shrinking', 'overloaded']

t.test('without a standing queue, every state leads to overloaded or open', async (t) => {
  for (const state of STATES)
    for (const mayCatchUp of [false, true]) {
      t.equal(nextState(state, { standingQueue: false, overloaded: false, mayCatchUp }), 'open')
      t.equal(nextState(state, { standingQueue: false, overloaded: true, mayCatchUp }), 'overloaded')
    }
})

t.test('a standing queue leads to catchingUp if that is allowed, and never from shrinking', async (t) => {
  for (const overloaded of [false, true]) {
    const next = (mayCatchUp: boolean) =>
      STATES.map((state) => nextState(state, { standingQueue: true, overloaded, mayCatchUp }))
    t.same(next(true), ['catchingUp', 'catchingUp', 'shrinking', 'catchingUp'])
    t.same(next(false), ['shrinking', 'shrinking', 'shrinking', 'shrinking'])
  }
})

/** The states that a member with a capacity of 4,000 writes/s passes through under these loads, without repeats. */
function statesUnder(...phases: [seconds: number, perS: number][]): LimiterState[] {
  const member = new SimulatedMember({ changeMs: 0.25, batchCommands: 128 })
  const states = [member.limiter.state]
  const recordLatency = member.limiter.recordLatency.bind(member.limiter)
  member.limiter.recordLatency = (...sample) => {
    recordLatency(...sample)
    if (member.limiter.state !== states.at(-1)) states.push(member.limiter.state)
  }
  for (const [seconds, perS] of phases) member.run(seconds, [{ perS }])
  return states
}

t.test('a brief overload is caught up with', async (t) => {
  t.same(statesUnder([5, 2_000], [0.6, 5_000], [3, 2_000]), ['open', 'catchingUp', 'open'])
})

t.test('a lasting overload passes through every state and ends in open', async (t) => {
  const states = statesUnder([5, 2_000], [10, 8_000], [5, 1_000])
  t.same(states, ['open', 'catchingUp', 'shrinking', 'overloaded', 'open'])
})
