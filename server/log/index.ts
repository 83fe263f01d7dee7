/** The `ReplicatedLog` interface, and its implementation on the Raft core. */
export {
  FORWARD,
  type Forward,
  type ForwardedBatch,
  type ForwardedDraw,
  type ForwardRejection,
  type HealthReport,
  type PeerMessage,
  REJECTION,
  type RejectionReason,
} from './forwards.js'
export { LOG_LIMITS } from './limits.js'
export type { LogListener, LogStatus, ReplicatedLog, ReplicationState } from './log.js'
export type { Draft, ReplicaEntry } from './log-entry.js'
export { RaftLog } from './raft-log.js'
export { isQuorum } from './status.js'
