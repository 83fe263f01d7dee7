/** The storage module's interface to the other modules. */
export { acceptLoss, type LossOptions, type LossReport } from './acceptloss.js'
export { backupBytes } from './backup.js'
export { CHUNK_BYTES_MAX } from './chunks.js'
export { crc32c } from './crc32c.js'
export { IDENTITY_FILE, OWNER_FILE, SIDE_FILE, SWITCHING_FILE, VOLUME_NAME } from './files.js'
export { type Begun, type NewBeginning, RESTORED_NONCE, type RecoveryMachine } from './finishing.js'
export {
  directoryState,
  type Forming,
  formDirectory,
  type NewIdentity,
  readForming,
  wasRestored,
  writeForming,
} from './forming.js'
export { HEADROOM, Headroom, type HeadroomLimits } from './headroom.js'
export { type Crash, type DiskHook, type DiskRead, type DiskStep, diskError, MemoryDisk } from './memorydisk.js'
export { packRows } from './packed.js'
export * from './plainrow.js'
export { endRecord, readVersion, type Version, writeVersion } from './recordversion.js'
export { openStore } from './recovery.js'
export { type RefusalCode, StorageRefusal } from './refusal.js'
export { type QuorumLossReport, type RestoreReport, recoverLostQuorum, restoreBackup } from './restore.js'
export type { SnapshotHead } from './snapshothead.js'
export * from './store.js'
