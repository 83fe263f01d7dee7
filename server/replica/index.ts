/** What the rooms above see of a replica. */
export type { Drawn, DrawOutcome } from '../machine/index.js'
export { AutoReplacer } from './auto-replacer.js'
export {
  type ChangeOutcome,
  type ClusterChange,
  checkClusterChange,
  executeChange,
  type PeerPort,
} from './cluster-change.js'
export { DISK_LOW } from './growth.js'
export { REPLICA_LIMITS } from './limits.js'
export type { MembershipChange } from './membershipchange.js'
export type { ReplicaOptions } from './options.js'
export type { MemberStatus, Recipient, Replica, Subscriber } from './replica.js'
export type { RetentionOptions } from './retention.js'
export { createReplica, Shell } from './shell.js'
export { defaultBudgetBytes } from './state-budget.js'
export type { AppliedState } from './statemachine.js'
