/**
 * Handles BackupRecord. Its times are wall-clock times, because a backup also ages while the cluster is down. They are
 * only reported, and no other command reads them.
 */
import type { BackupRecord, Reply } from '@leasehold/protocol'
import { DONE } from '../replies.js'
import type { State } from '../state.js'

/** The cluster's record of backups, in Unix time. */
export interface BackupView {
  /** When the cluster was created, restored or upgraded to a format that records backups. */
  readonly sinceMs: number
  /** When the newest recorded backup was taken, or null if there is none. */
  readonly takenAtMs: number | null
}

/** Keeps the newest time that is not in the leader's future: a future time would hide missing backups until then. */
export function recordBackup({ meta: { row }, wallMs }: State, { takenAtMs }: BackupRecord): Reply {
  const cleared = takenAtMs === 0
  if (cleared || row.backupSinceMs === 0) row.backupSinceMs = wallMs
  const kept = cleared || row.backupTakenMs > wallMs ? 0 : row.backupTakenMs
  row.backupTakenMs = Math.max(kept, Math.min(takenAtMs, wallMs))
  return DONE
}
