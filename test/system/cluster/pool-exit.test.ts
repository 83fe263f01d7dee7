/** What clients are told about a pool whose workers have gone, across a failover and a restart. */
import t from '#tap'
import { startServing } from '../../support/memory-cluster.js'

for (const end of ['leave', 'keepPlace', 'expire'] as const)
  t.test(`a pool is frozen only if its workers were lost: ${end}`, async (t) => {
    const cluster = await startServing(t)
    const client = cluster.client()
    const frozen = async () => (await cluster.until(client.getPool('web')))!.frozen
    await cluster.until(client.setPool('web', { shardSize: 2, settleMs: 0 }))
    const join = (id: string) => cluster.until(client.pool('web').join(id, { ttl: '10s' }))
    const workers = [await join('w1'), await join('w2'), await join('w3')]
    for (const worker of workers) {
      if (end !== 'expire') await cluster.until(worker.leave({ keepPlace: end === 'keepPlace' }))
      if (worker !== workers[0]) continue
      const { leader } = cluster
      leader.kill()
      await cluster.advance(2_000)
      await leader.start()
    }
    await cluster.advance(20_000)
    t.equal(await frozen(), end === 'expire')
    for (const member of cluster.members) member.kill()
    for (const member of cluster.members) await member.start()
    await cluster.ready()
    t.equal(await frozen(), end === 'expire', 'after a restart')
    for (const id of ['w1', 'w2', 'w3']) await join(id)
    t.equal(await frozen(), false, 'after they return')
  })
