/** Restores a backup into the first member's claim, with the manifest and the command that the manual gives. */
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { parseAllDocuments } from 'yaml'
import { blocksOf } from '../../tour/blocks.js'
import { ROOT } from '../../tour/pages.js'
import type { KubeObject } from '../render.js'
import type { Cluster } from './cluster.js'
import { claimPath } from './volumes.js'

/** Deletes the members' volumes first. The runner has no `kubectl exec`, so the command replaces the pod's `sleep`. */
export async function restoreLatestBackup(cluster: Cluster): Promise<void> {
  const page = readFileSync(join(ROOT, 'docs/operations/kubernetes.md'), 'utf8')
  const manifest = blocksOf(page).find(({ note }) => note === 'restore.yaml')!.text
  const [claim, pod] = parseAllDocuments(manifest).map((document) => document.toJS() as KubeObject)
  const backups = readdirSync(claimPath(cluster.folder, 'leasehold-backup')).filter((name) => name.endsWith('.backup'))
  const command = /exec restore -- (node .*)/.exec(page)![1]!.replace('FILE', backups.sort().at(-1)!)

  for (const { metadata } of cluster.api.list('PersistentVolumeClaim')) {
    if (metadata.name.startsWith('data-'))
      rmSync(claimPath(cluster.folder, metadata.name), { recursive: true, force: true })
  }
  await cluster.apply(claim!)
  pod!.spec.containers[0].command = command.split(' ')
  await cluster.runJob('restore', { template: pod, backoffLimit: 0 })
}
