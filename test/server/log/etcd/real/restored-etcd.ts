/** The steps before and after a restore of etcd that loses a grant. */
import type { Test } from '#tap'
import { inProcess } from '../../../../support/process.js'
import { Deployment, saveSnapshot, startEtcd } from './deployment.js'

/** Two members, with one grant that etcd's snapshot has and one that it lacks. */
export async function prepare(t: Test) {
  const etcd = await startEtcd(t)
  const deployment = new Deployment(t, etcd)
  await deployment.serve('n1', 'n2')
  const saved = await deployment.grant('n1', 'before the snapshot')
  const restore = await saveSnapshot(etcd)
  const lost = await deployment.grant('n1', 'after the snapshot')
  return { restore, deployment, saved, lost }
}

/** Runs `recover quorum` on a member's directory, and resolves with the new one. */
export async function recover(t: Test, deployment: Deployment, name: string): Promise<string> {
  const into = deployment.data(`recovered-${name}`)
  const flags = ['--name', name, '--data', deployment.data(name), '--into', into, '--accept-loss']
  t.match(await inProcess(['recover', 'quorum', ...flags]), { code: 0, out: /Before you start this member/ })
  return into
}

/** Follows the instructions in the members' message, taking n1 as the most complete one. */
export async function resume(t: Test, deployment: Deployment): Promise<void> {
  deployment.start('n1', { data: await recover(t, deployment, 'n1') })
  await deployment.settled('n1')
}
