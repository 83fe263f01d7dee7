/** A member sends `away` to its sessions when it cannot serve, and only then. */
import { ERRORS } from '@leasehold/protocol'
import { createIntake } from '@leasehold/server/intake'
import { createSessions } from '@leasehold/server/session'
import t, { type Test } from '#tap'
import { hello, Peer } from '../../../support/pair.js'
import { RecordingTelemetry, realRandom } from '../../../support/real.js'
import { VirtualClock } from '../../../support/virtual-clock.js'
import { FakeReplica } from '../http/support/fake-replica.js'

function setup(t: Test) {
  const clock = new VirtualClock()
  const replica = new FakeReplica()
  const telemetry = new RecordingTelemetry()
  const intake = createIntake({ replica, clock, random: realRandom, telemetry })
  const info = { leaderUrl: 'http://leader' as string | null }
  const sessions = createSessions({ replica, intake, clock, telemetry, info })
  t.teardown(() => {
    sessions.close()
    intake.close()
  })
  let count = 0
  const join = () => new Peer(sessions, hello({ sessionId: String(++count).padStart(32, '0') }))
  return { clock, replica, intake, sessions, info, join }
}

const NO_QUORUM = ['away', ERRORS.NO_QUORUM.wire, 'http://leader', 'this member has no quorum now']

t.test('a follower that has lost its leader sends no away while it is ready', async (t) => {
  const { clock, replica, join } = setup(t)
  replica.leader = 'm2'
  const peer = join()
  clock.advance(1_000)
  for (let i = 0; i < 5; i++) {
    replica.leader = null
    clock.advance(1_100)
    replica.leader = i % 2 === 0 ? 'm3' : 'm2'
    clock.advance(200)
  }
  t.same(peer.pushes, [])
})

t.test('a member that is not ready notifies every session once, including later ones', async (t) => {
  const { clock, replica, join, info } = setup(t)
  replica.leader = 'm2'
  const first = join()
  clock.advance(1_000)
  t.same(first.pushes, [])
  replica.ready = false
  clock.advance(100)
  const later = join()
  clock.advance(5_000)
  for (const peer of [first, later]) t.same(peer.pushes, [NO_QUORUM])
  replica.ready = true
  clock.advance(200)
  replica.ready = false
  info.leaderUrl = null
  clock.advance(100)
  t.equal(first.pushes.length, 2, 'notified again after the next loss of quorum')
  t.same(first.pushes[1]?.[2], null)
})

t.test('a leader that has lost its quorum notifies its sessions without waiting for an election', async (t) => {
  const { clock, replica, join } = setup(t)
  const peer = join()
  clock.advance(1_000)
  replica.leader = null
  clock.advance(200)
  t.same(peer.pushes, [NO_QUORUM])
  clock.advance(5_000)
  t.equal(peer.pushes.length, 1)
})

t.test('a leadership transfer sends no away', async (t) => {
  const { clock, replica, join } = setup(t)
  const peer = join()
  clock.advance(950)
  replica.leader = null
  clock.advance(80)
  replica.leader = 'm2'
  clock.advance(2_000)
  replica.leader = null
  clock.advance(500)
  t.same(peer.pushes, [], 'none is sent later as a follower either')
})

t.test('a draining member notifies only the sessions that have completed the handshake', async (t) => {
  const { clock, replica, intake, sessions, join } = setup(t)
  const peer = join()
  const beforeHandshake = new Peer(sessions, null)
  intake.drain()
  sessions.drain()
  sessions.drain()
  t.same(peer.pushes, [['away', ERRORS.SHUTTING_DOWN.wire, 'http://leader', 'this member is shutting down']])
  replica.ready = false
  clock.advance(2_000)
  t.equal(peer.pushes.length, 1, 'no second notification')
  t.same(beforeHandshake.pushes, [])
  const late = join()
  t.equal(late.refused?.code, ERRORS.SHUTTING_DOWN.wire)
})

t.test('a removed member closes its sessions and rejects new ones, until it is added again', async (t) => {
  const { clock, replica, join } = setup(t)
  const before = join()
  replica.ready = false
  clock.advance(1_000)
  t.equal(before.closedWith, null, 'a member that may recover keeps its sessions')
  replica.removed = true
  clock.advance(100)
  for (const peer of [before, join()]) t.match(peer, { refused: { code: ERRORS.NO_QUORUM.wire }, closedWith: 1001 })
  replica.removed = false
  t.not(join().welcome, null)
})
