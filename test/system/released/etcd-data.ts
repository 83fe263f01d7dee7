/** A cluster that a release ran on etcd resumes from etcd's data, with or without its members' directories. */
import { rmSync } from 'node:fs'
import t, { type Test } from '#tap'
import { startEtcd, WITH_ETCD } from '../../server/log/etcd/real/deployment.js'
import { scratch } from '../../support/process.js'
import { membersServingAt, servingAt } from './clock.js'
import { assertIntact, assertSameState, assertUsable, ReleasedData, UNUSED_KEYS } from './released-data.js'
import { releasesSince } from './releases.js'

/** Starts etcd on its archived directory. Returns a function that starts members on it, and resolves with their URLs. */
async function onReleasedEtcd(t: Test, released: ReleasedData, archive = 'e1') {
  const etcd = await startEtcd(t)
  const node = etcd.nodes[0]!
  await node.kill()
  rmSync(node.dataPath, { recursive: true })
  released.unpack(archive, etcd.folder)
  await node.start()
  const config = { etcd: { endpoints: etcd.endpoints, prefix: '/leasehold/', compact: false }, mayBootstrap: false }
  return async (directories: Record<string, string>) =>
    (await membersServingAt(t, released.dateMs(), directories, config)).map(({ url }) => url)
}

for (const { version, format } of releasesSince('0.3.0')) {
  const released = new ReleasedData(format)
  const seen = released.seen.etcd!

  t.test(`${version}: members that were killed together with etcd`, WITH_ETCD, async (t) => {
    const serve = await onReleasedEtcd(t, released)
    const [first, second] = await serve(released.unpackMembers(t, ['m1', 'm2']))
    await assertSameState(t, first!, seen)
    await assertIntact(t, second!, format, seen)
    await assertUsable(t, second!, format, seen)
  })

  t.test(`${version}: a member with an empty directory loads the snapshot and the log`, WITH_ETCD, async (t) => {
    const serve = await onReleasedEtcd(t, released)
    const [url] = await serve({ m1: scratch(t) })
    await assertIntact(t, url!, format, { ...seen, remaining: UNUSED_KEYS })
    await assertUsable(t, url!, format, seen)
  })

  const { imported } = released.seen
  if (imported === undefined) continue
  t.test(`${version}: a server that was imported stays on etcd, and a new member joins it`, WITH_ETCD, async (t) => {
    const dataPath = released.unpack('imported', scratch(t))
    await t.rejects(servingAt(t, released.dateMs(), { dataPath }), /belongs to a cluster on etcd/)
    const serve = await onReleasedEtcd(t, released, 'imported-e1')
    const [first] = await serve({ n1: dataPath })
    await assertSameState(t, first!, imported)
    const [second] = await serve({ n2: scratch(t) })
    await assertIntact(t, second!, format, imported)
    await assertUsable(t, second!, format, imported)
  })
}
