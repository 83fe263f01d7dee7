/** Restores a backup into the first member's claim, with the manifest and the commands that the manual gives. */
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { parse } from 'yaml'
import { blocksOf } from '../../docs/tour/blocks.js'
import { ROOT } from '../../docs/tour/pages.js'
import type { KubeObject } from '../render.js'
import type { PodCluster } from './cluster.js'
import { claimPath } from './volumes.js'

const PAGE = readFileSync(join(ROOT, 'docs/run/kubernetes.md'), 'utf8')
const APPENDIX = readFileSync(join(ROOT, 'docs/appendix/kubernetes.md'), 'utf8')

/** The arguments of the manual's `etcdctl` commands, which retire the old prefix and grant the new one. */
export const ETCD_STEPS = [...APPENDIX.matchAll(/^etcdctl (.*)/gm)].map(([, args]) => args!.split(' '))

/** The runner has no `kubectl exec`, so the step's command replaces its pod's `sleep`. */
async function runStep(cluster: PodCluster, step: 'verify' | 'restore'): Promise<void> {
  const manifest = blocksOf(PAGE).find(({ note }) => note === 'restore.yaml')!.text
  const items: KubeObject[] = parse(manifest, { merge: true }).items
  const [pod, ...others] = items.filter(({ metadata }) => metadata.labels!.step === step)
  const backups = readdirSync(claimPath(cluster.folder, 'leasehold-backup')).filter((name) => name.endsWith('.backup'))
  const command = new RegExp(`exec ${step} -- (.*/FILE.*)`).exec(PAGE)![1]!.replace('FILE', backups.sort().at(-1)!)
  for (const object of others) await cluster.apply(object)
  pod!.spec.containers[0].command = command.split(' ')
  await cluster.runJob(step, { template: pod, backoffLimit: 0 })
}

export const verifyLatestBackup = (cluster: PodCluster): Promise<void> => runStep(cluster, 'verify')

/** Deletes the members' volumes first. */
export function restoreLatestBackup(cluster: PodCluster): Promise<void> {
  for (const { metadata } of cluster.api.list('PersistentVolumeClaim')) {
    if (metadata.name.startsWith('data-'))
      rmSync(claimPath(cluster.folder, metadata.name), { recursive: true, force: true })
  }
  return runStep(cluster, 'restore')
}
