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

t.test('an offer that is missed as the wait ends is not reported as a lack of renewals', async (t) => {
  const expired = error('LEASE_LOST', 7, 'expired')
  const offer: Answer = [OFFERED, 7, 3_000, 10_000, false]
  for (const [code, ...fields] of [expired, offer]) {
    const world = new FakeWorld()
    world.answer = ({ op }) => (op === OP.acquire ? [QUEUED, 5] : expired)
    const failed = failure(world.client().acquire('n', { wait: '1s' }))
    await world.time.advance(1_100)
    const { connection, id, attempt } = world.got(OP.acquire)[0]!
    connection.reply([id, attempt, code, fields])
    t.match(await world.time.until(failed), { code: 'LEASE_LOST', message: /expired\. It was only offered/ })
  }
})
