/** A refused transfer gives the lease back only if no other attempt can have passed it on. */
import type { Lease, NotTransferredError } from '@leasehold/client'
import { OP } from '@leasehold/protocol'
import t from '#tap'
import { claim, failure } from '../support/assertions.js'
import { error, FakeWorld } from '../support/fake.js'

const keptBy = async (transfer: Promise<void>): Promise<Lease> =>
  ((await failure(transfer)) as NotTransferredError).kept

claim('concurrent transfers leave one holder', async (t, cluster) => {
  const lease = await cluster.until(cluster.client().acquire('n'))
  const waiting = cluster.client({ holder: 'next' }).acquire('n', { wait: '1m' })
  await cluster.advance(100)
  const [kept, , next] = await cluster.until(
    Promise.all([keptBy(lease.transfer('nobody')), lease.transfer('next'), waiting]),
  )
  t.same([kept.lost, next.lost], ['transferred', null])
  t.equal(await cluster.until(kept.release()), false)
})

claim('if all concurrent transfers are refused, each gives the lease back', async (t, cluster) => {
  const lease = await cluster.until(cluster.client().acquire('n'))
  const [first, second] = await cluster.until(Promise.all(['a', 'b'].map((to) => keptBy(lease.transfer(to)))))
  t.equal(first, second)
  await cluster.until(first!.renew())
  t.match(await failure(lease.transfer('c')), { code: 'LEASE_LOST' }, 'the old handle cannot pass it on')
})

t.test('an attempt that may still be executed prevents that, and a rejected one does not', async (t) => {
  for (const isRetried of [true, false])
    for (const [first, lost] of [
      [null, 'transferred'],
      [error('OUTCOME_UNKNOWN'), 'transferred'],
      [error('NO_QUORUM'), null],
    ] as const) {
      const world = new FakeWorld()
      const lease = await world.client(isRetried ? {} : { retries: false }).acquire('n', { ttl: '10m' })
      world.answer = (request) => {
        if (request.op !== OP.transfer) return world.obliging(request)
        return world.got(OP.transfer).length === 1 ? first : error('NO_SUCH_WAITER')
      }
      if (!isRetried) await world.time.until(failure(lease.transfer('a')))
      const kept = await world.time.until(keptBy(lease.transfer('b')))
      t.same([kept.lost, await world.time.until(kept.release()), world.got(OP.release).length], [lost, true, 1])
    }
})
