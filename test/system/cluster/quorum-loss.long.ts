/** What users of the client library see when their only member loses its majority. */
import type { LeaseholdError } from '@leasehold/client'
import t from '#tap'
import { startServing } from '../../support/memory-cluster.js'

for (const role of ['leader', 'follower']) {
  t.test(`a session at a partitioned ${role} learns within 2 s that an outcome is unknown`, async (t) => {
    const cluster = await startServing(t)
    const member = role === 'leader' ? cluster.leader : cluster.followers[0]
    const client = cluster.client({ timeout: '20s' }, [member])
    await cluster.until(client.ready())
    member.isolate()
    const acquiring = client.acquire('a').catch((error: LeaseholdError) => error)
    await cluster.advance(2_000)
    t.equal(client.stats().refusals.OUTCOME_UNKNOWN, 1)
    cluster.network.heal()
    t.match(await cluster.until(acquiring), { token: 1 }, 'its retry succeeds once the partition heals')
  })

  t.test(`acquires queued through a ${role} outlast a long partition, in order`, async (t) => {
    const cluster = await startServing(t)
    const member = role === 'leader' ? cluster.leader : cluster.followers[0]
    const holder = cluster.client({}, [cluster.members.find((one) => one !== member)!])
    const held = await cluster.until(holder.acquire('a', { ttl: '10m' }))
    const client = cluster.client({}, [member])
    const granted: number[] = []
    const order = Array.from({ length: 50 }, (_, i) => i)
    const waits = order.map(async (i) => {
      const lease = await client.acquire('a', { holder: `w${i}`, wait: '10m' })
      granted.push(i)
      await lease.release()
    })
    await cluster.advance(500)
    member.isolate()
    await cluster.advance(30_000)
    cluster.network.heal()
    await cluster.advance(10_000)
    await cluster.until(held.release())
    await cluster.until(Promise.all(waits))
    t.same(granted, order)
  })
}
