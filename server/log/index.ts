/** The `ReplicatedLog` interface, and its implementation on the Raft core. */
export {
  FORWARD,
  type Forward,
  type ForwardedBatch,
  type ForwardedDraw,
  type ForwardRefusal,
  REFUSAL,
  type RefusalReason,
  type Standing,
  type Told,
} from './forwards.js'
export { LOG_LIMITS } from './limits.js'
export type { Draft, LogFollower, LogStatus, ReplicatedLog, ReplicationState } from './log.js'
export type { ReplicaEntry } from './log-entry.js'
export { RaftLog } from './raft-log.js'
export { areMajority } from './status.js'
