/** Once a request has been queued, no later rejection may make the client report it as not executed. */
import { OFFERED, OP, QUEUED } from '@leasehold/protocol'
import t from '#tap'
import { failure } from '../support/assertions.js'
import { type Answer, error, FakeWorld, type Received, requestTokenOf } from '../support/fake.js'

t.test('a request rejected after QUEUED is retried, and never reported as not executed', async (t) => {
  for (const code of ['SHUTTING_DOWN', 'OVERLOADED'] as const) {
    const world = new FakeWorld()
    const client = world.client()
    await client.ready()
    const queue = (request: Received): Answer | null =>
      request.op === OP.acquire ? [QUEUED, 5] : world.obliging(request)
    const last = () => world.got(OP.acquire).at(-1)!
    const reject = ({ connection, id, attempt }: Received) => {
      const [wire, ...fields] = error(code)
      connection.reply([id, attempt, wire, fields])
    }
    world.answer = queue
    const retried = client.acquire('n', { wait: '1m' })
    await world.time.advance(10_000)
    world.answer = (request) => world.obliging(request)
    reject(last())
    t.equal((await world.time.until(retried)).token, 1)
    const [first, second] = world.got(OP.acquire)
    t.equal(requestTokenOf(second!).key, requestTokenOf(first!).key, `${code}: as the same request`)

    world.answer = queue
    const failed = failure(client.acquire('m', { wait: '1s' }))
    await world.time.advance(3_000)
    const queued = last()
    world.answer = (request) => (request.op === OP.acquire ? error(code) : world.obliging(request))
    // The client has just timed out on the queued attempt, so the rejection is for a superseded attempt.
    await world.time.advance(10)
    reject(queued)
    t.same([(await world.time.until(failed)).executed, world.got(OP.cancelWait).length], ['unknown', 1], code)
    t.ok(last().attempt > 1)
    await world.time.until(client.close())
  }
})

t.test('after an offer is missed as the wait ends, one request without a wait decides', async (t) => {
  const expired = error('LEASE_LOST', 7, 'expired')
  const offer: Answer = [OFFERED, 7, 3_000, 10_000, false]
  const lastAnswers = { granted: null, LEASE_HELD: error('LEASE_HELD', 'other', 500, null), LEASE_LOST: expired }
  // A member that stops may never send QUEUED.
  for (const first of [[QUEUED, 5] satisfies Answer, error('OUTCOME_UNKNOWN')]) {
    for (const [code, ...fields] of [expired, offer]) {
      for (const [expected, last] of Object.entries(lastAnswers)) {
        const world = new FakeWorld()
        world.answer = ({ attempt }) => (attempt === 1 ? first : null)
        const outcome = world
          .client()
          .acquire('n', { wait: 200 })
          .then(
            () => 'granted',
            ({ code }) => code,
          )
        await world.time.advance(300)
        world.answer = (request) =>
          request.op === OP.renew ? expired : ((request.op === OP.acquire ? last : null) ?? world.obliging(request))
        const sent = world.got(OP.acquire).length
        const { connection, id, attempt } = world.got(OP.acquire).at(-1)!
        connection.reply([id, attempt, code, fields])
        t.strictSame([await world.time.until(outcome), world.got(OP.acquire).length], [expected, sent + 1])
      }
    }
  }
})
