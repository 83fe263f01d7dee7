/**
 * Restoring one backup on every member, as other systems require, creates separate clusters here. The members must
 * report that.
 */
import { join } from 'node:path'
import t from '#tap'
import { inProcess as leasehold } from '../../../support/process.js'
import { ProcessCluster } from '../../../support/process-cluster.js'

t.test(
  'members restored separately report that they belong to different clusters, and have different fencing tokens',
  async (t) => {
    const cluster = new ProcessCluster(t)
    await cluster.plan('n1', 'n2')
    const first = cluster.startAlone('n1')
    await first.waitForOutput('"event":"serving"')
    const file = join(cluster.folder, 'backup')
    t.equal((await leasehold(['backup', file, '--url', cluster.url('n1')])).code, 0)
    await cluster.kill('n1')
    const floors = new Set<number>()
    for (const name of ['n1', 'n2']) {
      const data = join(cluster.folder, `restored-${name}`)
      const at = ['--data', data, '--name', name, '--peer-listen', cluster.peerAddress(name)]
      const { out } = await leasehold(['restore', file, ...at, '--json'])
      floors.add((JSON.parse(out) as { tokenFloor: number }).tokenFloor)
      const list = ['n1', 'n2'].map((one) => `${one}=${cluster.peerAddress(one)}`).join()
      cluster.startRestored(name, data, '--cluster', list)
    }
    t.equal(floors.size, 2)
    await Promise.any(
      ['n1', 'n2'].map((name) =>
        cluster.process(name).waitForOutput(/--cluster lists n[12], which belongs to the cluster/),
      ),
    )
  },
)
