/** Every resource that sessions consume is bounded. A rejection names the bound, is retryable, and is counted. */

import { ERRORS, errorOfWire, OK, OP, QUEUED, waiterId } from '@leasehold/protocol'
import type { IntakeLimits } from '@leasehold/server/intake'
import { createServices } from '@leasehold/server/services'
import type { SessionLimits } from '@leasehold/server/session'
import { SESSION_LIMITS } from '#server/api/session/limits.js'
import t from '#tap'
import { hello, Peer } from '../../../support/pair.js'
import { poolMap } from '../../../support/pool-maps.js'
import { RecordingTelemetry, realRandom } from '../../../support/real.js'
import { VirtualClock } from '../../../support/virtual-clock.js'
import { FakeReplica } from '../http/support/fake-replica.js'

interface Bound {
  readonly what: string
  readonly limits: Partial<IntakeLimits & SessionLimits>
  readonly op: number
  readonly fields: readonly unknown[]
  readonly code: 'LIMIT_REACHED' | 'OVERLOADED'
  readonly detail: RegExp
}

const acquire = [1, 1, 0, 'a', 'host-1', 10_000, 60_000, 0, 0, null]
const page = [null, null, null, 10]

/** Each bound is set to 1. The second request comes from another client. */
const BOUNDS: readonly Bound[] = [
  {
    what: 'watches of a member',
    limits: { watchesMax: 1 },
    op: OP.watch,
    fields: ['', null],
    code: 'LIMIT_REACHED',
    detail: /at most 1 watches on a member/,
  },
  {
    what: 'watches of pools',
    limits: {},
    op: OP.poolWatch,
    fields: ['ingest'],
    code: 'LIMIT_REACHED',
    detail: /at most 1 watches of pools on a member/,
  },
  {
    what: 'waiters of a member',
    limits: { waitingMax: 1 },
    op: OP.acquire,
    fields: acquire,
    code: 'LIMIT_REACHED',
    detail: /too many acquires are waiting; nothing was executed/,
  },
  {
    what: 'pages of history',
    limits: { historyReadsMax: 1 },
    op: OP.history,
    fields: page,
    code: 'OVERLOADED',
    detail: /too many pages of history are being read; nothing was executed/,
  },
  {
    what: 'requests in flight',
    limits: { inFlightMax: 1 },
    op: OP.history,
    fields: page,
    code: 'OVERLOADED',
    detail: /too many requests are in flight; nothing was executed/,
  },
]

const turns = async () => {
  for (let i = 0; i < 5; i++) await new Promise((resolve) => setImmediate(resolve))
}

for (const { what, limits, op, fields, code, detail } of BOUNDS) {
  t.test(`${what} are bounded`, async (t) => {
    const clock = new VirtualClock()
    const replica = new FakeReplica()
    const telemetry = new RecordingTelemetry()
    const shared = { replica, clock, random: realRandom, telemetry }
    replica.state.poolMap = () => poolMap()
    replica.state.pool = () => ({}) as never
    // Every request stays outstanding.
    replica.readEvents = () => new Promise(() => {})
    replica.respond = () => ({ code: QUEUED, fields: [waiterId(1)] })
    const settings = { intakeLimits: limits, sessionLimits: limits, publishLimits: { watchesMax: 1 } }
    const { sessions } = createServices({ ...shared, ...settings })
    t.teardown(() => sessions.close())
    const [first, second] = ['1', '2'].map((n) => new Peer(sessions, hello({ clientName: n, sessionId: n.repeat(32) })))
    first!.addRequest(op, 1, fields).sendFrame()
    await turns()
    t.ok((first!.replyTo(1)?.[2] ?? OK) <= QUEUED, 'the first request is admitted')
    second!.addRequest(op, 1, fields).sendFrame()
    await turns()
    const [, , wire, [message, retryAfterMs]] = second!.replyTo(1)!
    t.equal(errorOfWire(wire), code)
    t.match(message, detail)
    t.ok(ERRORS[code].retryable && Number(retryAfterMs) > 0, 'it is retryable and has a retry delay')
    t.equal(telemetry.requests.at(-1)?.[2], code, 'it is counted')
  })
}

t.test(
  'an overloaded member answers frames that were read together in one write, and pauses a heavy client',
  async (t) => {
    const clock = new VirtualClock()
    const shared = { replica: new FakeReplica(), clock, telemetry: new RecordingTelemetry() }
    const { intake, sessions } = createServices({ ...shared, random: realRandom })
    const peer = new Peer(sessions)
    const writes = async () => {
      peer.frames.length = 0
      for (const id of [1, 2, 3]) peer.addRequest(OP.acquire, id, acquire, { remainingMs: 0 }).sendFrame()
      await clock.settle()
      return peer.frames.length
    }
    t.equal(await writes(), 3)
    Object.defineProperty(intake.limiter, 'overloaded', { value: true })
    t.equal(await writes(), 1)
    t.same([peer.replies.length, peer.paused], [6, false])
    intake.limiter.check = () => {
      intake.limiter.heavyRejected++
      return 'share'
    }
    peer.addRequest(OP.acquire, 4, acquire).sendFrame()
    await clock.settle()
    t.same(
      [peer.replies.length, peer.paused],
      [7, true],
      'the rejection is sent immediately, and the session is paused',
    )
    await clock.run(SESSION_LIMITS.heavyClientPauseMs)
    t.notOk(peer.paused)
  },
)

t.test('a stalled member resumes flooding sessions round-robin, and does not pause the others', async (t) => {
  const clock = new VirtualClock()
  const shared = { replica: new FakeReplica(), clock, telemetry: new RecordingTelemetry() }
  const { intake, sessions } = createServices({ ...shared, random: realRandom })
  const peers = Array.from({ length: 10 }, (_, n) => new Peer(sessions, hello({ sessionId: String(n).repeat(32) })))
  intake.limiter.limit = 0
  intake.limiter.noteArrival(clock.monotonicMs())
  intake.limiter.begin(intake.limiter.register('earlier'), 4)
  const turns: (() => void)[] = []
  clock.next = queueMicrotask
  clock.soon = (task) => void turns.push(task)
  const paused = () => peers.filter((peer) => peer.paused).length
  const flood = async () => {
    for (const peer of peers) {
      for (let id = 1; id <= (peer === peers[0] ? 3 : 50); id++) peer.addRequest(OP.acquire, id, acquire)
      peer.sendFrame()
    }
    await clock.settle()
  }
  await flood()
  t.equal(paused(), 0, 'the stall has only just begun')
  await clock.run(SESSION_LIMITS.floodStallMs)
  await flood()
  t.same([peers[0]!.paused, peers[9]!.replies.length], [false, 100])
  const seen = [paused()]
  for (const turn of turns) {
    turn()
    seen.push(paused())
  }
  t.same(seen, [9, 5, 1, 0])
})
