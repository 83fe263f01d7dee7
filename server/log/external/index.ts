/** The etcd engine: a `ReplicatedLog` whose entries are stored in an operator's etcd. */
export { EtcdClusterError } from './control.js'
export { findOrCreateCluster } from './create-cluster.js'
export { EtcdLog } from './etcd-log.js'
export {
  checkPrefix,
  type EtcdLocation,
  type ImportOrigin,
  type ImportSource,
  type ImportTarget,
  importRestored,
  importServer,
  NOTHING_MOVED,
  reservePrefix,
} from './import-cluster.js'
export { Keys } from './keys.js'
export { ETCD_LIMITS, type EtcdLimits } from './limits.js'
export { type MoveReport, resumeAfterMove } from './move.js'
export { EtcdSession } from './session.js'
export { checkSpace, mib, type SpaceOptions, type SpaceVerdict } from './space-check.js'
export type { SavedSpace, SpaceReading } from './space-monitor.js'
