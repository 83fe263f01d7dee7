/**
 * `backup DIRECTORY --keep N`: writes `leasehold-TIME-CLUSTER-INDEX.backup`, then deletes older backups of that cluster.
 *
 * Backups are ordered by log index, which does not depend on a clock, and then by time. A run deletes only files that
 * precede its own, and only after its own is durable. The newest backup therefore survives any concurrent runs.
 */
import { lstat, mkdir, readdir, rm, stat } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import type { BackupSummary } from '../../../storage/index.js'
import { CliError, EXIT } from '../../framework/command.js'
import { syncDirectory, writeToFile } from './output.js'

const BACKUP_NAME = /^leasehold-(\d{8}T\d{6}\.\d{3}Z)-(\w+)-(\d{1,16})\.backup$/
const PARTIAL_BASE = 'leasehold-backup'
const PARTIAL_NAME = /^leasehold-backup\.[0-9a-f]{8}\.partial$/
/** A partial file that was not written to for this long belongs to a run that was killed. */
const PARTIAL_STALE_MS = 3_600_000

/** `fallbackMs` is the time for a backup that states none. */
function backupName({ head, takenAtMs }: BackupSummary, fallbackMs: number): string {
  const time = new Date(takenAtMs ?? fallbackMs).toISOString().replaceAll(/[-:]/g, '')
  // The ID comes from the server, and must not be able to name another directory.
  return `leasehold-${time}-${head.clusterId.replaceAll(/\W/g, '_') || '_'}-${head.index}.backup`
}

/** The files to delete after `written` was added to a directory that lists `names`. Oldest first. */
export function expiredBackups(names: readonly string[], written: string, keep: number): string[] {
  const ownCluster = BACKUP_NAME.exec(written)![2]
  const ordered = [...new Set([...names, written])]
    .flatMap((name) => {
      const [, , cluster, index] = BACKUP_NAME.exec(name) ?? []
      return cluster === ownCluster ? [{ name, index: Number(index) }] : []
    })
    .sort((a, b) => a.index - b.index || (a.name > b.name ? 1 : -1))
    .map(({ name }) => name)
  return ordered.slice(0, Math.max(0, Math.min(ordered.length - keep, ordered.indexOf(written))))
}

/** Writes a backup into the directory, which is created if absent. Returns its path. */
export async function writeToDirectory(
  directory: string,
  chunks: AsyncIterable<Uint8Array>,
  summary: () => BackupSummary,
): Promise<string> {
  const startedMs = Date.now()
  try {
    await createDirectory(resolve(directory))
    // Before the download, because these files may be what fills the disk.
    await deleteStalePartials(directory, startedMs)
  } catch (error) {
    throw new CliError(EXIT.rejected, `--keep needs a writable directory: ${(error as Error).message}`)
  }
  return writeToFile(join(directory, PARTIAL_BASE), chunks, () => join(directory, backupName(summary(), startedMs)))
}

/** Returns `path` or, if it is a directory, its latest backup. That goes by time, because clusters may differ. */
export async function latestBackup(path: string): Promise<string> {
  if (path === '-' || !(await stat(path).catch(() => null))?.isDirectory()) return path
  const names = await listFiles(path).catch((error: Error) => {
    throw new CliError(EXIT.rejected, error.message)
  })
  const latest = names
    .filter((name) => BACKUP_NAME.test(name))
    .sort()
    .at(-1)
  if (latest === undefined) throw new CliError(EXIT.rejected, `${path} contains no backup that --keep wrote`)
  return join(path, latest)
}

/** Deletes the backups that the file `written` makes obsolete, and returns their paths. */
export async function prune(directory: string, written: string, keep: number): Promise<string[]> {
  try {
    const paths = expiredBackups(await listFiles(directory), written, keep).map((name) => join(directory, name))
    for (const path of paths) await rm(path, { force: true })
    return paths
  } catch (error) {
    throw new CliError(EXIT.rejected, `wrote ${written}, but cannot delete older backups: ${(error as Error).message}`)
  }
}

async function createDirectory(path: string): Promise<void> {
  const first = await mkdir(path, { recursive: true })
  if (first === undefined) return
  for (let created = path; created.length >= first.length; created = dirname(created))
    await syncDirectory(dirname(created))
}

async function deleteStalePartials(directory: string, nowMs: number): Promise<void> {
  for (const name of await listFiles(directory)) {
    if (!PARTIAL_NAME.test(name)) continue
    const path = join(directory, name)
    // A concurrent run may remove it first, and one that cannot be deleted must not prevent the backup.
    const found = await lstat(path).catch(() => null)
    if (found !== null && nowMs - found.mtimeMs > PARTIAL_STALE_MS) await rm(path).catch(() => {})
  }
}

async function listFiles(directory: string): Promise<string[]> {
  const entries = await readdir(directory, { withFileTypes: true })
  return entries.filter((entry) => entry.isFile()).map(({ name }) => name)
}
