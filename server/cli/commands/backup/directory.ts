/** The files in a directory of rotated backups: `leasehold-TIME-CLUSTER-INDEX.backup`, and partial ones. */
import { lstat, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import type { BackupSummary } from '../../../storage/index.js'

export const BACKUP_NAME = /^leasehold-(\d{8}T\d{6}\.\d{3}Z)-(\w+)-(\d{1,16})\.backup$/
export const PARTIAL_BASE = 'leasehold-backup'
const PARTIAL_NAME = /^leasehold-backup\.[0-9a-f]{8}\.partial$/

/** The cluster ID as file names have it. It comes from the server, and must not be able to name another directory. */
export const clusterOf = ({ head }: BackupSummary): string => head.clusterId.replaceAll(/\W/g, '_') || '_'

/** `fallbackMs` is the time for a backup that states none. */
export function backupName(summary: BackupSummary, fallbackMs: number): string {
  const time = new Date(summary.takenAtMs ?? fallbackMs).toISOString().replaceAll(/[-:]/g, '')
  return `leasehold-${time}-${clusterOf(summary)}-${summary.head.index}.backup`
}

/** Each cluster's backups, oldest first: by log index, which does not depend on a clock, and then by time. */
export function backupsByCluster(names: readonly string[]): Map<string, string[]> {
  const backups = names.flatMap((name) => {
    const [, , cluster, index] = BACKUP_NAME.exec(name) ?? []
    return cluster === undefined ? [] : [{ name, cluster, index: Number(index) }]
  })
  const clusters = new Map<string, string[]>(backups.map(({ cluster }) => [cluster, []]))
  for (const { name, cluster } of backups.sort((a, b) => a.index - b.index || (a.name > b.name ? 1 : -1)))
    clusters.get(cluster)!.push(name)
  return clusters
}

/** The partial files that were not written to for `idleMs`. */
export async function idlePartials(directory: string, idleMs: number): Promise<string[]> {
  const idle: string[] = []
  for (const name of await listFiles(directory)) {
    if (!PARTIAL_NAME.test(name)) continue
    // A concurrent run may remove it first.
    const found = await lstat(join(directory, name)).catch(() => null)
    if (found !== null && Date.now() - found.mtimeMs > idleMs) idle.push(name)
  }
  return idle
}

export async function listFiles(directory: string): Promise<string[]> {
  const entries = await readdir(directory, { withFileTypes: true })
  return entries.filter((entry) => entry.isFile()).map(({ name }) => name)
}
