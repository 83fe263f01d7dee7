/** Outcome records and open windows survive a backup and its restore, and live in etcd. */
import t from '#tap'
import { assertOutcomes, writeOutcomes } from '../../replica/support/outcomes.js'
import { beforeImport, IMPORT, outcomeOf } from './support/import.js'
import { restoredFrom } from './support/restore.js'

for (const way of ['a restore', 'a restore into etcd', 'an import', 'a cluster on etcd'] as const) {
  t.test(way, async (t) => {
    const { cluster, server } = await beforeImport(t)
    await outcomeOf(server, way === 'a cluster on etcd' ? {} : null)
    const written = await writeOutcomes(server)
    const disk = way.startsWith('a restore') ? await restoredFrom(server, server.name) : server.disk
    await server.stop()
    server.disk = disk
    t.equal(await outcomeOf(server, way === 'a restore' ? null : way === 'an import' ? IMPORT : {}), 'serves')
    const successor = way === 'a restore' ? server : cluster.add()
    if (successor !== server) {
      // This member has only what is in etcd.
      t.equal(await outcomeOf(successor, {}), 'serves')
      await cluster.settled()
      await server.stop()
      await cluster.settled()
    }
    await assertOutcomes(t, successor, written)
  })
}
