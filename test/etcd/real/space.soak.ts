/** A real etcd runs out of space, or rejects large requests. Another program fills it, which is faster than load. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { EtcdCluster } from '#bench/system/etcd-cluster.js'
import t, { type Test } from '#tap'
import {
  connect,
  DEFAULT_TIMEOUT,
  Deployment,
  etcdctl,
  eventually,
  failureOf,
  MIB,
  put,
  type Reply,
  startEtcd,
  WITH_ETCD,
} from './deployment.js'

const QUOTA_BYTES = 32 * MIB
/** etcd commits its database, and so updates its size, every 100 ms. */
const COMMIT_INTERVAL_MS = 120

/** Overwrites one key until this share of the quota is in use. Returns the last revision. */
async function fill(t: Test, etcd: EtcdCluster, share: number): Promise<number> {
  const client = connect(t, { endpoints: etcd.endpoints })
  for (;;) {
    // The size includes pages that the last commits replaced, until further commits release them.
    for (let commits = 0; commits < 3; commits++) {
      await put(client, '/other/small')
      await sleep(COMMIT_INTERVAL_MS)
    }
    const missingBytes = share * QUOTA_BYTES - (await client.size()).usedBytes
    if (missingBytes <= 0) break
    for (let bytes = 0; bytes < missingBytes; bytes += MIB) await put(client, '/other/ballast', new Uint8Array(MIB))
  }
  return (await put(client, '/other/ballast')).revision
}

t.test('members stop writing before the quota is reached, and resume after a compaction', WITH_ETCD, async (t) => {
  const etcd = await startEtcd(t)
  const deployment = new Deployment(t, etcd, ...DEFAULT_TIMEOUT, '--etcd-quota-bytes', String(QUOTA_BYTES))
  await deployment.serve('n1')
  const { lease, token } = await deployment.grant('n1', 'at first')

  await fill(t, etcd, 0.75)
  await deployment.logs('n1', /of its 32 MiB quota, so writes that need space are rejected: compact it/)
  const rejected = await eventually(
    () => deployment.acquire('n1', `low-${Date.now()}`),
    ({ status }) => status !== 200,
  )
  t.match(rejected, { detail: /etcd is nearly full/ }, 'an acquire is rejected at 70%')
  t.match(
    await deployment.request('n1', 'POST', `/v1/leases/${lease}/renew`, { token }),
    { status: 200 },
    'not a renewal',
  )

  const revision = await fill(t, etcd, 0.95)
  await deployment.logs('n1', /so Leasehold has stopped writing/)
  await deployment.logs('n1', /stepping down.*stopped writing/)
  t.match(await deployment.acquire('n1', 'full'), { detail: /etcd/ }, 'a write names the cause at 90%')
  await etcdctl(etcd, 'compact', String(revision))
  await deployment.grant('n1', 'after a compaction')
})

t.test("members report etcd's space alarm, and resume when it is disarmed", WITH_ETCD, async (t) => {
  const etcd = await startEtcd(t, { flags: ['--quota-backend-bytes', String(8 * MIB)] })
  const deployment = new Deployment(t, etcd, ...DEFAULT_TIMEOUT)
  await deployment.serve('n1')
  const first = await deployment.grant('n1', 'at first')
  t.match(await failureOf(fill(t, etcd, 2)), { kind: 'full' })

  t.not((await deployment.acquire('n1', 'during-alarm')).status, 200)
  await deployment.logs('n1', /is out of space: compact and defragment it, then run .+etcdctl alarm disarm/)
  t.match(
    await deployment.acquire('n1', 'during-alarm'),
    { detail: /etcd is unavailable, full/ },
    'a write names the cause',
  )
  const client = connect(t, { endpoints: etcd.endpoints })
  const { revision } = await client.transact({ success: [{ kind: 'get', key: '/other/ballast' }] })
  await etcdctl(etcd, 'compact', '--physical', String(revision))
  await etcdctl(etcd, 'defrag')
  await etcdctl(etcd, 'alarm', 'disarm')
  await deployment.grant('n1', 'after the alarm is disarmed')
  t.equal(await deployment.tokenOf('n1', first.lease), first.token)
})

t.test(
  'a write that etcd rejects as too large is reported, and succeeds once the limit is raised',
  WITH_ETCD,
  async (t) => {
    const etcd = await startEtcd(t, { flags: ['--max-request-bytes', '1024'] })
    const deployment = new Deployment(t, etcd, ...DEFAULT_TIMEOUT)
    await deployment.serve('n1')
    await deployment.grant('n1', 'at first')
    const large = (): Promise<Reply> => deployment.acquire('n1', 'large', { meta: 'x'.repeat(1_000) })
    void failureOf(large())
    await deployment.logs('n1', /limits requests too strictly: .*--max-request-bytes/)
    const [node] = etcd.nodes
    await node!.kill()
    node!.command = node!.command.slice(0, -2)
    await node!.start()
    t.ok((await eventually(large, ({ status }) => status === 200)).token)
    await deployment.grant('n1', 'afterward')
  },
)
