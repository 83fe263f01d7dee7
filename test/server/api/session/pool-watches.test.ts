import { ERRORS, FRAME_KIND, OK, OP, openFrame, ProtocolError } from '@leasehold/protocol'
import { createServices } from '@leasehold/server/services'
import t, { type Test } from '#tap'
import { Peer } from '../../../support/pair.js'
import { poolMap } from '../../../support/pool-maps.js'
import { RecordingTelemetry, realRandom } from '../../../support/real.js'
import { VirtualClock } from '../../../support/virtual-clock.js'
import { FakeReplica } from '../http/support/fake-replica.js'

const turns = async () => {
  for (let i = 0; i < 5; i++) await new Promise((resolve) => setImmediate(resolve))
}

function setup(t: Test) {
  const clock = new VirtualClock()
  const replica = new FakeReplica()
  const telemetry = new RecordingTelemetry()
  const exists = { pool: true }
  replica.state.poolMap = () => (exists.pool ? poolMap() : null)
  replica.state.pool = () => (exists.pool ? ({} as never) : null)
  const { intake, sessions } = createServices({ replica, clock, random: realRandom, telemetry })
  t.teardown(() => sessions.close())
  return { clock, replica, exists, intake, telemetry, peer: new Peer(sessions) }
}

const kinds = (peer: Peer) => peer.frames.map((frame) => openFrame(frame).kind)
const published = (peer: Peer) => kinds(peer).filter((kind) => kind === FRAME_KIND.map || kind === FRAME_KIND.states)

t.test('a pool watch lasts until the unwatch or the end of the session', async (t) => {
  const { clock, peer } = setup(t)
  peer.addRequest(OP.poolWatch, 1, ['ingest']).sendFrame()
  t.same(peer.replyTo(1), [1, 1, OK, [7]])
  t.same(published(peer), [FRAME_KIND.map, FRAME_KIND.states])
  peer.read()
  clock.advance(1_000)
  t.equal(published(peer).length, 3)
  peer.addRequest(OP.poolWatch, 1, ['ingest'], { attempt: 2 }).sendFrame()
  t.equal(published(peer).length, 5, 'a retry restarts the watch')
  peer.read()
  peer.addRequest(OP.poolUnwatch, 2, [1]).addRequest(OP.poolUnwatch, 3, [77]).sendFrame()
  t.same([peer.replyTo(2)?.[2], peer.replyTo(3)?.[2]], [OK, OK])
  clock.advance(20_000)
  t.equal(published(peer).length, 5)
  peer.addRequest(OP.poolWatch, 4, ['ingest']).sendFrame()
  peer.handle.closed()
  const timers = clock.timers
  clock.advance(20_000)
  t.equal(published(peer).length, 7)
  t.equal(clock.timers, timers)
})

t.test('an unknown pool is looked up again after a read barrier', async (t) => {
  const { replica, exists, peer } = setup(t)
  exists.pool = false
  replica.barrier = async () => {
    exists.pool = true
  }
  peer.addRequest(OP.poolWatch, 1, ['ingest']).sendFrame()
  t.equal(peer.replyTo(1), undefined)
  await turns()
  t.equal(peer.replyTo(1)?.[2], OK)
  exists.pool = false
  replica.barrier = async () => {}
  peer.addRequest(OP.poolWatch, 2, ['gone']).sendFrame()
  replica.barrier = () => Promise.reject(new ProtocolError('NO_QUORUM', 'alone'))
  peer.addRequest(OP.poolWatch, 3, ['gone']).sendFrame()
  await turns()
  t.same([peer.replyTo(2)?.[2], peer.replyTo(3)?.[2]], [ERRORS.POOL_NOT_FOUND.wire, ERRORS.NO_QUORUM.wire])
})

t.test('deleting a pool ends its watch with an error', async (t) => {
  const { clock, exists, peer } = setup(t)
  peer.addRequest(OP.poolWatch, 1, ['ingest']).sendFrame()
  exists.pool = false
  clock.advance(1_000)
  t.match(peer.pushes, [['watchEnd', 1, ERRORS.POOL_NOT_FOUND.wire, /deleted/]])
})

t.test(
  'a session that does not read its pool maps is closed with a reason, and nothing is queued for it',
  async (t) => {
    const { clock, peer } = setup(t)
    peer.addRequest(OP.poolWatch, 1, ['ingest']).sendFrame()
    clock.advance(9_000)
    t.equal(peer.closedWith, null)
    clock.advance(1_000)
    t.match(peer.refused, { code: ERRORS.OVERLOADED.wire, detail: /was not read for 10 s/ })
    t.equal(peer.closedWith, 1013)
    t.equal(published(peer).length, 2)
  },
)

t.test('a draining member rejects new watches', async (t) => {
  const { intake, peer } = setup(t)
  intake.drain()
  peer.addRequest(OP.poolWatch, 1, ['ingest']).sendFrame()
  t.equal(peer.replyTo(1)?.[2], ERRORS.SHUTTING_DOWN.wire)
})
