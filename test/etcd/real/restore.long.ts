/** Restores on a real etcd: of etcd itself, which then lacks committed entries, and of a backup. */
import type { EtcdCluster } from '#bench/system/etcd-cluster.js'
import t, { type Test } from '#tap'
import { inProcess } from '../../support/process.js'
import { RESTORE_ON_ETCD, rehearse } from '../../tour/recoveries.js'
import { Deployment, saveSnapshot, startEtcd, WITH_ETCD } from './deployment.js'

/** Two members, with one grant that etcd's snapshot has and one that it lacks. */
async function prepare(t: Test) {
  const etcd = await startEtcd(t)
  const deployment = new Deployment(t, etcd)
  await deployment.serve('n1', 'n2')
  const saved = await deployment.grant('n1', 'before the snapshot')
  const restore = await saveSnapshot(etcd)
  const lost = await deployment.grant('n1', 'after the snapshot')
  return { restore, deployment, saved, lost }
}

/** Runs `recover quorum` on a member's directory, and resolves with the new one. */
async function recover(t: Test, deployment: Deployment, name: string): Promise<string> {
  const into = deployment.data(`recovered-${name}`)
  const flags = ['--name', name, '--data', deployment.data(name), '--into', into, '--accept-loss']
  t.match(await inProcess(['recover', 'quorum', ...flags]), { code: 0, out: /Before you start this member/ })
  return into
}

/** Follows the instructions in the members' message, taking n1 as the most complete one. */
async function resume(t: Test, deployment: Deployment): Promise<void> {
  deployment.start('n1', { data: await recover(t, deployment, 'n1') })
  await deployment.settled('n1')
}

t.test('if etcd is restored with its old id, members exit, and resuming keeps every grant', WITH_ETCD, async (t) => {
  const { restore, deployment, lost } = await prepare(t)
  await restore()
  for (const member of ['n1', 'n2']) {
    const message = /halted, because etcd was restored.*leasehold recover quorum/
    t.match(await deployment.process(member).done, { code: 70, err: message }, `${member} exits`)
  }
  const exitOfN2 = (directory: string) => deployment.start('n2', { data: directory }).done
  t.match(
    await exitOfN2(deployment.data('empty')),
    { err: /the cluster is halted/ },
    'an empty member cannot revive it',
  )
  await resume(t, deployment)
  t.match(await exitOfN2(deployment.data('n2')), { err: /but etcd has cluster/ }, 'an old directory is rejected')
  t.match(await exitOfN2(await recover(t, deployment, 'n2')), { err: /cannot import/ }, 'and so is a second recovery')
  await deployment.wipe('n2')
  await deployment.serve('n2')
  t.equal(await deployment.tokenOf('n2', lost.lease), lost.token, 'the grant that etcd forgot is still held')
  await deployment.grant('n2', 'after resuming')
})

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

// Each of these steps must stop an old member without the other. recoveries.soak.ts has the remaining mistakes.
rehearse(t, RESTORE_ON_ETCD, ['the prefix is not deleted', 'its permission is not revoked'])
// An old member dials the restored one, which must keep serving.
rehearse(t, RESTORE_ON_ETCD, ['the backup is restored on Raft'])
