/** A client that resumes one of its own tokens has no valid handle left once it releases or transfers that token. */
import type { Lease } from '@leasehold/client'
import { OP } from '@leasehold/protocol'
import t from '#tap'
import { claim, failure } from '../support/assertions.js'
import { FakeWorld } from '../support/fake.js'

const ENDINGS: Record<string, (lease: Lease) => Promise<unknown>> = {
  released: (lease) => lease.release(),
  transferred: (lease) => lease.transfer('next'),
}

for (const [reason, end] of Object.entries(ENDINGS)) {
  t.test(`both handles are ${reason}, whichever is used`, async (t) => {
    for (const index of [0, 1]) {
      const client = new FakeWorld().client()
      const first = await client.acquire('n')
      const leases = [first, await client.resume('n', first.token)]
      const ended = end(leases[index]!)
      t.same([leases[0]!.lost, leases[1]!.lost], [reason, reason])
      await ended
    }
  })

  t.test(`a resumed lease is ${reason} through a handle that had ended before the resume`, async (t) => {
    const world = new FakeWorld()
    const client = world.client()
    const first = await client.acquire('n', { ttl: '1m' })
    world.answer = (request) => (request.op === OP.transfer ? null : world.obliging(request))
    await world.time.until(failure(first.transfer('next', { timeout: 100 })))
    world.answer = (request) => world.obliging(request)
    const resumed = await client.resume('n', first.token)
    const signal = resumed.lostSignal()
    const ended = end(first)
    t.same([resumed.lost, signal.aborted], [reason, true])
    await ended
  })

  claim(`a resume in flight fails if the lease is ${reason} meanwhile`, async (t, cluster) => {
    const client = cluster.client()
    const lease = await cluster.until(client.acquire('n'))
    const next = cluster.client().acquire('n', { holder: 'next', wait: '1m' })
    await cluster.advance(100)
    const [error] = await cluster.until(Promise.all([failure(client.resume('n', lease.token)), end(lease), next]))
    t.match(error, { code: 'LEASE_LOST', reason })
  })
}

t.test('a release through an expired handle ends the lease that was resumed after it', async (t) => {
  const world = new FakeWorld()
  const client = world.client()
  const first = await client.acquire('n', { ttl: 500 })
  await world.time.advance(500)
  t.equal(first.remainingMs(), 0)
  const resumed = await client.resume('n', first.token)
  await first.release()
  t.same([first.lost, resumed.lost], ['expired', 'released'])
})
