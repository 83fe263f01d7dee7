/** What users of the client library see when their only member loses its majority. */
import type { LeaseholdError } from '@leasehold/client'
import t from '#tap'
import { Trio } from '../support/trio.js'

for (const role of ['leader', 'follower']) {
  t.test(`a session at a partitioned ${role} learns within 2 s that an outcome is unknown`, async (t) => {
    const trio = await Trio.serving()
    const member = role === 'leader' ? trio.leader : trio.followers[0]!
    const client = trio.client({ timeout: '20s' }, [member])
    await trio.until(client.ready())
    member.isolate()
    const acquiring = client.acquire('a').catch((error: LeaseholdError) => error)
    await trio.advance(2_000)
    t.equal(client.stats().refusals.OUTCOME_UNKNOWN, 1)
    trio.links.heal()
    t.match(await trio.until(acquiring), { token: 1 }, 'its retry succeeds once the partition heals')
    await trio.close()
  })

  t.test(`acquires queued through a ${role} outlast a long partition, in order`, async (t) => {
    const trio = await Trio.serving()
    const member = role === 'leader' ? trio.leader : trio.followers[0]!
    const holder = trio.client({}, [trio.members.find((one) => one !== member)!])
    const held = await trio.until(holder.acquire('a', { ttl: '10m' }))
    const client = trio.client({}, [member])
    const granted: number[] = []
    const order = Array.from({ length: 50 }, (_, i) => i)
    const waits = order.map(async (i) => {
      const lease = await client.acquire('a', { holder: `w${i}`, wait: '10m' })
      granted.push(i)
      await lease.release()
    })
    await trio.advance(500)
    member.isolate()
    await trio.advance(30_000)
    trio.links.heal()
    await trio.advance(10_000)
    await trio.until(held.release())
    await trio.until(Promise.all(waits))
    t.same(granted, order)
    await trio.close()
  })
}
