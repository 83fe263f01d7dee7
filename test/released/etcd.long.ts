/** A cluster that a release ran on etcd resumes from etcd's data, with or without its members' directories. */
import { rmSync } from 'node:fs'
import t, { type Test } from '#tap'
import { startEtcd, WITH_ETCD } from '../etcd/real/deployment.js'
import { ProcessCluster } from '../support/process-cluster.js'
import {
  assertSameFormat4State,
  assertSameFormat5State,
  assertSameState,
  assertUsable,
  type Format4Data,
  type Format5Data,
  ReleasedData,
  UNUSED_KEYS,
} from './released-data.js'
import { ADMIN_KEY } from './workload.js'

const NAMES = ['m1', 'm2']

async function onReleasedEtcd(t: Test, released: ReleasedData): Promise<ProcessCluster> {
  const etcd = await startEtcd(t)
  const node = etcd.nodes[0]!
  await node.kill()
  rmSync(node.dataPath, { recursive: true })
  released.unpack(node.name, etcd.folder)
  await node.start()
  const clock = released.clock(t)
  const deployment = new ProcessCluster(t, { etcd: etcd.endpoints, flags: ['--bootstrap', 'never'], env: () => clock })
  deployment.headers = { authorization: `Bearer ${ADMIN_KEY}` }
  return deployment
}

function testRelease<S extends Format4Data>(
  version: string,
  released: ReleasedData<S>,
  assertSame: (t: Test, url: string, expected: S) => Promise<void>,
): void {
  const seen = released.seen.etcd!

  t.test(`${version}: members that were killed together with etcd`, WITH_ETCD, async (t) => {
    const deployment = await onReleasedEtcd(t, released)
    for (const name of NAMES) released.unpack(name, deployment.folder)
    await deployment.serve(...NAMES)
    await assertSameState(t, deployment.url('m1'), seen)
    await assertSame(t, deployment.url('m2'), seen)
    await assertUsable(t, deployment.url('m2'), seen)
  })

  t.test(
    `${version}: a member with an empty directory loads the snapshot and the log in etcd`,
    WITH_ETCD,
    async (t) => {
      const deployment = await onReleasedEtcd(t, released)
      await deployment.serve('m1')
      const url = deployment.url('m1')
      await assertSame(t, url, { ...seen, remaining: UNUSED_KEYS })
      await assertUsable(t, url, seen)
    },
  )
}

testRelease('0.3.0', new ReleasedData<Format4Data>(4), assertSameFormat4State)
testRelease('0.4.0', new ReleasedData<Format5Data>(5), assertSameFormat5State)
