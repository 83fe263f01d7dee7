/** Three members whose data a release wrote restart as one cluster, at new addresses. */

import t, { type Test } from '#tap'
import { ProcessCluster } from '../support/process-cluster.js'
import type { Format3State } from './format3-workload.js'
import {
  assertSameFormat3State,
  assertSameFormat4State,
  assertSameFormat5State,
  assertSameState,
  assertUsable,
  type Format4Data,
  type Format5Data,
  ReleasedData,
} from './released-data.js'
import { ADMIN_KEY, type State } from './workload.js'

async function restart(t: Test, released: ReleasedData): Promise<string> {
  const clock = released.clock(t)
  const cluster = new ProcessCluster(t, { env: () => clock })
  cluster.headers = { authorization: `Bearer ${ADMIN_KEY}` }
  const names = ['n1', 'n2', 'n3']
  await cluster.plan(...names)
  for (const name of names) released.unpack(name, cluster.folder)
  await cluster.serve(...names)
  for (const name of names) await assertSameState(t, cluster.url(name), released.seen.members)
  return cluster.url('n2')
}

t.test('three members of 0.1.0 that were killed together', async (t) => {
  const released = new ReleasedData(2)
  await assertUsable(t, await restart(t, released), released.seen.members)
})

t.test('three members of 0.2.0 that were killed together', async (t) => {
  const released = new ReleasedData<State & Format3State>(3)
  const url = await restart(t, released)
  await assertSameFormat3State(t, url, released.seen.members)
  await assertUsable(t, url, released.seen.members)
})

t.test('three members of 0.3.0 that were killed together', async (t) => {
  const released = new ReleasedData<Format4Data>(4)
  const url = await restart(t, released)
  await assertSameFormat4State(t, url, released.seen.members)
  await assertUsable(t, url, released.seen.members)
})

t.test('three members of 0.4.0 that were killed together', async (t) => {
  const released = new ReleasedData<Format5Data>(5)
  const url = await restart(t, released)
  await assertSameFormat5State(t, url, released.seen.members)
  await assertUsable(t, url, released.seen.members)
})
