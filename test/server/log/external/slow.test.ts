/** The etcd engine tells a slow etcd from a leader that is cut off. slow.long.ts sweeps latencies. */
import t from '#tap'
import { acquire } from '../../replica/support/commands.js'
import { onModel } from './support/cluster.js'
import { Holder, isReplaced, LATENCY_MS, slowDown, termOf, timeUntil } from './support/slow.js'

for (const what of ['all', 'writes'] as const)
  t.test(`renewals go on and the leader stays when etcd suddenly slows down: ${what}`, async (t) => {
    const cluster = await onModel(t, 3)
    const term = termOf(cluster)
    const holders = [await Holder.at(cluster.leader), await Holder.at(cluster.followers[0])]
    slowDown(cluster, LATENCY_MS, what)
    for (let round = 0; round < 20; round++) {
      for (const holder of holders) holder.renew()
      await cluster.advance(300)
    }
    await cluster.waitFor('all are answered', () => holders.every(({ pending }) => pending === 0))
    t.strictSame(
      holders.flatMap(({ failures }) => failures),
      [],
    )
    t.equal(termOf(cluster), term)
  })

t.test('the first late answer ends the search for a faster endpoint', async (t) => {
  const cluster = await onModel(t, 1)
  const { leader } = cluster
  const client = cluster.etcdClient(leader)
  slowDown(cluster, LATENCY_MS)
  await cluster.advance(LATENCY_MS / 2)
  leader.submit(acquire('lease'))
  await cluster.waitFor('the silence is reported', () => leader.log.status.etcd!.problem !== null)
  await cluster.waitFor('etcd answers again', () => leader.log.status.etcd!.problem === null)
  const switches = client.endpointSwitches
  await cluster.advance(3 * LATENCY_MS)
  t.equal(client.endpointSwitches, switches)
})

for (const outage of ['silent', 'refused'] as const)
  t.test(`a leader that alone finds etcd ${outage} is replaced within a second`, async (t) => {
    const cluster = await onModel(t, 3)
    const old = cluster.leader
    cluster.etcdClient(old).outage = outage
    t.ok((await timeUntil(cluster, isReplaced(cluster, old))) <= 1_000)
    t.equal(old.log.leading, false)
  })

t.test('a leader that loses etcd and its peers steps down within a second', async (t) => {
  const cluster = await onModel(t, 3)
  const old = cluster.leader
  cluster.etcdClient(old).outage = 'silent'
  for (const { name } of cluster.followers) cluster.network.partition(old.name, name)
  t.ok((await timeUntil(cluster, () => !old.log.leading)) <= 1_000)
})
