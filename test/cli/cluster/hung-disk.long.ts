/** Real members with a hung disk must respond within two seconds, and clients must fail over. */
import { createClient } from '@leasehold/client'
import t from '#tap'
import { injectSyncFault, straceMissing } from '../../chaos/strace.js'
import { ProcessCluster } from '../../support/process-cluster.js'

const NAMES = ['n1', 'n2', 'n3']
/** The promised two seconds, plus slack for a busy machine. */
const WITHIN_MS = 3_000

const missing = straceMissing()

t.test('a leader or follower with a hung disk responds in time', { skip: missing ?? false }, async (t) => {
  const cluster = new ProcessCluster(t)
  await cluster.plan(...NAMES)
  for (const name of NAMES) cluster.start(name)
  for (const role of ['leader', 'follower']) {
    const leader = await cluster.settled(...NAMES)
    const stuck = role === 'leader' ? leader : NAMES.find((name) => name !== leader)!
    const client = createClient({
      endpoints: [stuck, ...NAMES.filter((name) => name !== stuck)].map((name) => cluster.url(name)),
      preferLeader: false,
    })
    await client.acquire(`${role}-before`)
    const injection = await injectSyncFault(cluster.process(stuck).pid, 'delay_enter=12000000')
    const timedRequest = async (method: string, name: string) => {
      const startedMs = performance.now()
      const body = method === 'PUT' ? { body: '{"holder":"h","ttlMs":60000}' } : {}
      const headers = { 'content-type': 'application/json' }
      const { status } = await fetch(`${cluster.url(stuck)}/v1/leases/${role}-${name}`, { method, headers, ...body })
      return { status, ms: performance.now() - startedMs }
    }
    const responses = await Promise.all([
      timedRequest('PUT', 'a'),
      timedRequest('PUT', 'b'),
      timedRequest('GET', 'before'),
    ])
    for (const { status, ms } of responses) t.ok(ms < WITHIN_MS, `${role}: ${status} after ${Math.round(ms)} ms`)
    const lease = await client.acquire(`${role}-after`)
    t.ok(lease.remainingMs() > 0, 'the client fails over to another member')
    await injection.stop()
    await client.close()
  }
  await cluster.settled(...NAMES)
  t.pass('the member recovers with its disk')
})
