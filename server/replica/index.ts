/** The public interface of the replica module. */
export { type BrokenLink, isQuorum } from '../log/index.js'
export {
  CANCEL_ATTEMPT_MIN,
  ChurnMap,
  type DrawOutcome,
  type DrawResult,
  digestOf,
  digestOfSet,
  type ExpiringTokens,
  type FailureView,
  type Fingerprint,
  isAhead,
  isCurrentTag,
  isListFull,
  isTooLate,
  type JobView,
  keyChangedDetail,
  keyTag,
  noSuch,
  poolMapBytes,
  type Revocation,
  type RunView,
  replaysKeyOf,
  type Schedule,
  type ScheduleView,
  type SlotView,
  type Span,
  startDelayMs,
  TAKEOVER,
  type TakeCharge,
  type Turn,
  tokensBefore,
  tokensLeft,
  UNTIL_RESUMED,
  versionConflict,
} from '../machine/index.js'
export { holdsFormat, OLD_FORMAT, upgradePendingDetail } from './format-hold.js'
export { REPLICA_LIMITS } from './limits.js'
export { AutoReplacer } from './membership/auto-replacer.js'
export {
  type ChangeOutcome,
  type ClusterChange,
  checkClusterChange,
  executeChange,
  type PeerPort,
} from './membership/cluster-change.js'
export type { MembershipChange } from './membership/plan-change.js'
export type { ReplicaOptions } from './options.js'
export type { MemberStatus, Recipient, Replica, Subscriber } from './replica.js'
export { createReplica, ReplicaLifecycle } from './replica-lifecycle.js'
export type { AppliedState } from './state-machine.js'
