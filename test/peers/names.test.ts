/** A member whose name the system looks up slowly is a member all the same. */
import { Socket } from 'node:net'
import { dial, plainSockets } from '@leasehold/server/peers'
import t, { type Test } from 'tap'
import { VirtualClock } from '../support/virtual-clock.js'

const ASK = { kind: 'ask', ask: {} } as const

/** An attempt at this host, over a socket that is never connected. */
function attempt(t: Test, host: string) {
  const clock = new VirtualClock()
  const socket = new Socket()
  const outcomes: string[] = []
  const sockets = { ...plainSockets, dial: () => socket }
  const asked = { address: { host, port: 7421 }, greeting: ASK, member: null }
  const stop = dial({ ...asked, sockets, clock, withinMs: 600 }, (outcome) => outcomes.push(String(outcome)))
  t.teardown(stop)
  return { clock, socket, outcomes }
}

t.test('looking up its name does not count against the time for greeting', async (t) => {
  const { clock, socket, outcomes } = attempt(t, 'm1.test')
  clock.advance(10_000)
  t.same(outcomes, [], 'two nameservers are dead')
  socket.emit('lookup', null, '10.0.0.1', 4, 'm1.test')
  clock.advance(599)
  t.same(outcomes, [])
  clock.advance(1)
  t.match(outcomes, [/did not greet within 600 ms/])
  t.equal(clock.timers, 0)
})

t.test('an address has no name to wait for, and a name is not waited for without end', async (t) => {
  for (const host of ['10.0.0.1', '::1']) {
    const { clock, outcomes } = attempt(t, host)
    clock.advance(600)
    t.match(outcomes, [/did not greet within 600 ms/])
  }
  const { clock, outcomes } = attempt(t, 'm1.test')
  clock.advance(30_000)
  t.match(outcomes, [/its name was not found within 30000 ms/])
})
