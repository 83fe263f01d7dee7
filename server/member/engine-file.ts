/**
 * The files that tie a data directory to etcd. Each holds the directory's id, so it does not apply to what a recovery
 * creates in the same place. server/etcd/README.md has the states and their transitions.
 *
 * `on-etcd` marks a copy of a log in etcd. Served with Raft, such a directory would fork the cluster. `import-target`
 * records where a server is being imported. Deleting it cancels an import that is not done, and cannot undo one that is.
 */
import type { ImportTarget } from '../etcd/index.js'
import type { Disk } from '../ports/index.js'
import { PeeringError } from './peering.js'

const ETCD_FILE = 'on-etcd'
export const IMPORT_FILE = 'import-target'

export const CANCEL_HELP = `To cancel the import, stop this server, delete the file "${IMPORT_FILE}" in its directory, and start it without --etcd`

/** `imported`: the directory ran on Raft, and its import is done. `onEtcd`: any other directory on etcd. */
export type EngineMark =
  | { readonly state: 'unmarked' | 'onEtcd' | 'imported' }
  | { readonly state: 'importing'; readonly target: ImportTarget }

type ImportRecord = ImportTarget & { readonly directoryId: string }

const TEXT_FIELDS = ['directoryId', 'importId', 'etcdClusterId', 'prefix', 'endpoint'] as const

export function markAsOnEtcd(disk: Disk, directoryId: string): Promise<void> {
  return disk.replaceFile(ETCD_FILE, Buffer.from(directoryId))
}

export function markAsImporting(disk: Disk, directoryId: string, target: ImportTarget): Promise<void> {
  return disk.replaceFile(IMPORT_FILE, Buffer.from(`${JSON.stringify({ directoryId, ...target })}\n`))
}

/** Throws PeeringError if the state depends on a file that is damaged. */
export async function readEngineMark(disk: Disk, directoryId: string): Promise<EngineMark> {
  const [onEtcdId, record] = [await readText(disk, ETCD_FILE), await readImportRecord(disk)]
  const target = record !== 'damaged' && record?.directoryId === directoryId ? record : null
  if (onEtcdId === directoryId) return { state: target === null ? 'onEtcd' : 'imported' }
  if (record === 'damaged')
    throw new PeeringError(`the file "${IMPORT_FILE}", which records an import into etcd, is damaged. ${CANCEL_HELP}`)
  return target === null ? { state: 'unmarked' } : { state: 'importing', target }
}

/** Whether an import is done, for a directory whose identity may be unreadable. */
export async function wasImported(disk: Disk): Promise<boolean> {
  const onEtcdId = await readText(disk, ETCD_FILE)
  return onEtcdId !== null && (await readEngineMark(disk, onEtcdId)).state === 'imported'
}

async function readText(disk: Disk, name: string): Promise<string | null> {
  const bytes = await disk.readFile(name)
  return bytes === null ? null : Buffer.from(bytes).toString().trim()
}

async function readImportRecord(disk: Disk): Promise<ImportRecord | 'damaged' | null> {
  const text = await readText(disk, IMPORT_FILE)
  if (text === null) return null
  try {
    const record = JSON.parse(text) as ImportRecord
    const isValid = TEXT_FIELDS.every((field) => typeof record[field] === 'string') && record.bytes >= 0
    return isValid ? record : 'damaged'
  } catch {
    return 'damaged'
  }
}
