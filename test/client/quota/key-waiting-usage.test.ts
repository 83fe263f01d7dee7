/** A waiting take is charged to an allowance once if it is admitted, and otherwise not at all. */
import type { Client } from '@leasehold/client'
import type { TestCluster } from '@leasehold/client/testing'
import { claim, failure } from '../support/assertions.js'

async function setUp(cluster: TestCluster, limits: object = { allowances: ['100/month'] }): Promise<Client> {
  const client = cluster.client({ timeout: '1s' })
  await cluster.until(client.setQuota('q', { perKey: true, ...limits }))
  return client
}

/** Lets the next request through, and then loses its reply and all other messages for `ms`. */
function loseReply({ network, time }: TestCluster, ms: number): void {
  network.latencyMs = (direction, bytes) => {
    if (direction === 'up' || bytes === null) return 0
    network.latencyMs = () => 0
    network.partition()
    network.cut()
    time.after(ms, () => network.heal())
    return 0
  }
}

async function usedBy(cluster: TestCluster, client: Client): Promise<number[]> {
  await cluster.advance(30_000)
  return (await cluster.until(client.listUsage('q'))).usage.map(({ used }) => used)
}

claim('a take that outlasts its request is charged once', async (t, cluster) => {
  const client = await setUp(cluster)
  loseReply(cluster, 10_000)
  await cluster.until(client.quota('q').take(3, { key: 'k', timeout: '1m' }))
  t.same(await usedBy(cluster, client), [3])
})

claim('a take that times out after it was charged has an unknown outcome, and is refunded', async (t, cluster) => {
  const client = await setUp(cluster)
  for (const timeout of [300, 5_000]) {
    loseReply(cluster, 10_000)
    const error = await cluster.until(failure(client.quota('q').take(3, { key: 'k', timeout })))
    t.same([error.code, error.executed], ['UNREACHABLE', 'unknown'])
    t.same(await usedBy(cluster, client), [])
  }
})

claim('the refund of an aborted take is repeated through an outage', async (t, cluster) => {
  const client = await setUp(cluster)
  const { network, time } = cluster
  const controller = new AbortController()
  network.latencyMs = (direction, bytes) => {
    if (direction === 'up' || bytes === null) return 0
    network.latencyMs = () => 0
    controller.abort()
    time.after(1, () => network.partition())
    time.after(10_000, () => {
      network.cut()
      network.heal()
    })
    return 5
  }
  await cluster.until(failure(client.quota('q').take(3, { key: 'k', signal: controller.signal })))
  t.same(await usedBy(cluster, client), [])
})

claim('a request is not repeated if the quota has only rates', async (t, cluster) => {
  const client = await setUp(cluster, { bandwidths: ['100/h'] })
  const quota = client.quota('q')
  await cluster.until(quota.take(1, { key: 'k' }))
  loseReply(cluster, 10_000)
  await cluster.until(failure(quota.take(1, { key: 'k', timeout: 300 })))
  const { requests } = client.stats()
  await cluster.advance(30_000)
  t.equal(client.stats().requests, requests)
})
