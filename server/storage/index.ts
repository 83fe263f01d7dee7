/** The storage module's interface to the other modules. */

export { type RefusalCode, StorageError } from './errors.js'
export { crc32c } from './format/crc32c.js'
export { IDENTITY_FILE, OWNER_FILE, SIDE_FILE, SWITCHING_FILE, VOLUME_NAME } from './format/files.js'
export { packRows } from './format/packed-rows.js'
export { endRecord, readVersion, type Version, writeVersion } from './format/record-version.js'
export { HEADROOM, Headroom, type HeadroomLimits } from './free-space.js'
export { type Crash, type DiskHook, type DiskRead, type DiskStep, diskError, MemoryDisk } from './memory/memory-disk.js'
export {
  directoryState,
  type Forming,
  formDirectory,
  type NewIdentity,
  readForming,
  wasRestored,
  writeForming,
} from './open/bootstrap.js'
export { openStore } from './open/open-store.js'
export { acceptLoss, type LossOptions, type LossReport } from './restore/accept-loss.js'
export { backupBytes } from './restore/backup.js'
export { type Begun, type NewBeginning, RESTORED_NONCE, type RecoveryMachine } from './restore/finalize.js'
export { type QuorumLossReport, type RestoreReport, recoverLostQuorum, restoreBackup } from './restore/restore.js'
export { CHUNK_BYTES_MAX } from './snapshot/chunks.js'
export type { SnapshotHead } from './snapshot/header.js'
export * from './state/plain-row.js'
export * from './store.js'
