/** Hangs the disk of a real leader, and then of a follower. Each must respond meanwhile, and clients must fail over. */
import { createClient } from '@leasehold/client'
import type { Test } from 'tap'
import { ProcessCluster } from '../../../support/process-cluster.js'
import { HANG_MS } from '../../../support/until.js'
import { injectSyncFault } from '../../../system/chaos/strace.js'

const NAMES = ['n1', 'n2', 'n3']

/** Returns the longest response time in milliseconds. */
export async function hangDisks(t: Test): Promise<number> {
  // The response time grows with the election timeout. No step depends on which member leads.
  const cluster = new ProcessCluster(t, { defaultElectionTimeout: true })
  let longestMs = 0
  await cluster.plan(...NAMES)
  for (const name of NAMES) cluster.start(name)
  for (const role of ['leader', 'follower']) {
    const leader = await cluster.settled(...NAMES)
    const stuck = role === 'leader' ? leader : NAMES.find((name) => name !== leader)!
    const client = createClient({
      endpoints: [stuck, ...NAMES.filter((name) => name !== stuck)].map((name) => cluster.url(name)),
      preferLeader: false,
      timeout: HANG_MS,
    })
    await client.acquire(`${role}-before`, { ttl: '1h' })
    const { pid } = cluster.process(stuck)
    const injection = await injectSyncFault(pid, `delay_enter=${HANG_MS * 1_000}`)
    const timedRequest = async (method: string, name: string) => {
      const startedMs = performance.now()
      const body = method === 'PUT' ? { body: '{"holder":"h","ttlMs":60000}' } : {}
      const headers = { 'content-type': 'application/json' }
      const { status } = await fetch(`${cluster.url(stuck)}/v1/leases/${role}-${name}`, { method, headers, ...body })
      longestMs = Math.max(longestMs, performance.now() - startedMs)
      t.ok([200, 503, 504].includes(status), `the ${role} responds with ${status}`)
    }
    await Promise.all([timedRequest('PUT', 'a'), timedRequest('PUT', 'b'), timedRequest('GET', 'before')])
    const lease = await client.acquire(`${role}-after`, { ttl: '1h' })
    t.ok(lease.remainingMs() > 0, 'the client fails over to another member')
    await injection.stop()
    await client.close()
  }
  await cluster.settled(...NAMES)
  t.pass('the member recovers with its disk')
  return longestMs
}
