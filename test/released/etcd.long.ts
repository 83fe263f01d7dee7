/** A cluster that 0.3.0 ran on etcd resumes from etcd's data, with or without its members' directories. */
import { rmSync } from 'node:fs'
import t, { type Test } from '#tap'
import { Deployment, startEtcd, WITH_ETCD } from '../etcd/real/deployment.js'
import {
  assertSameFormat4State,
  assertSameState,
  assertUsable,
  type Format4Data,
  ReleasedData,
  UNUSED_KEYS,
} from './released-data.js'
import { ADMIN_KEY } from './workload.js'

t.setTimeout(300_000)

const released = new ReleasedData<Format4Data>(4)
const seen = released.seen.etcd!
const NAMES = ['m1', 'm2']

async function onReleasedEtcd(t: Test): Promise<Deployment> {
  const etcd = await startEtcd(t)
  const node = etcd.nodes[0]!
  await node.kill()
  rmSync(node.dataPath, { recursive: true })
  released.unpack(node.name, etcd.folder)
  await node.start()
  const deployment = new Deployment(t, etcd, '--bootstrap', 'never')
  deployment.headers = { authorization: `Bearer ${ADMIN_KEY}` }
  return deployment
}

t.test('members that were killed together with etcd', WITH_ETCD, async (t) => {
  const deployment = await onReleasedEtcd(t)
  for (const name of NAMES) released.unpack(name, deployment.folder)
  await deployment.serve(...NAMES)
  await assertSameState(t, deployment.url('m1'), seen)
  await assertSameFormat4State(t, deployment.url('m2'), seen)
  await assertUsable(t, deployment.url('m2'), seen)
})

t.test('a member with an empty directory loads the snapshot and the log in etcd', WITH_ETCD, async (t) => {
  const deployment = await onReleasedEtcd(t)
  await deployment.serve('m1')
  const url = deployment.url('m1')
  await assertSameFormat4State(t, url, { ...seen, remaining: UNUSED_KEYS })
  await assertUsable(t, url, seen)
})
