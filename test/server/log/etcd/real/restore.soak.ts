/** A restore of a real etcd that no member outlives. In the gate, lifecycle.long.ts checks this on the etcd model. */
import './pinned-etcd.js'
import t from '#tap'
import { WITH_ETCD } from './deployment.js'
import { prepare, resume } from './restored-etcd.js'

t.test("if etcd is restored and the members' disks are lost too, no token is granted twice", WITH_ETCD, async (t) => {
  const { restore, deployment, saved } = await prepare(t)
  await Promise.all([deployment.wipe('n1'), deployment.wipe('n2')])
  await restore()
  await deployment.serve('n1')
  await deployment.grant('n1', 'after a restore that nobody can notice')

  await deployment.wipe('n1')
  await restore('another')
  t.match(await deployment.start('n1').done, { err: /etcd's cluster id has changed/ }, 'a new id is noticed')
  deployment.start('n2')
  t.match(await deployment.process('n2').done, { err: /the cluster is halted/ }, 'and no member can start')
  await resume(t, deployment)
  t.equal(await deployment.tokenOf('n1', saved.lease), saved.token, "the grant in etcd's snapshot is held")
  await deployment.grant('n1', 'after resuming')
})
