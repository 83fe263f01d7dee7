/** What the state machine offers to other modules. */

export type { AccessView } from './access.js'
export type { AssignedKeys } from './allowances/assignments.js'
export type { Fingerprint } from './allowances/recent-requests.js'
export { CANCEL_ATTEMPT_MIN, replaysKeyOf, type TakeCharge } from './allowances/recent-takes.js'
export { bootstrapEntry } from './cluster/bootstrap-entry.js'
export type { MemberView } from './cluster/members.js'
export { ChurnMap } from './collections/churn-map.js'
export { tokensBefore, tokensLeft } from './commands/allowances.js'
export { digestOfSet } from './commands/quotas.js'
export type { ExpiringTokens } from './commands/reservations.js'
export { noSuch, versionConflict } from './commands/versioned.js'
export * from './entry.js'
export { assignedKeyBytes, poolMapBytes, ROW_BYTES, roleBytes, specBytes } from './heap-bytes.js'
export { digestOf } from './idempotency/parameter-digest.js'
export type { StoredKeySet } from './issuer-key-sets.js'
export { MACHINE_LIMITS, type MachineLimits } from './limits.js'
export { Machine } from './machine.js'
export type {
  FailureView,
  JobView,
  RunView,
  SlotView,
} from './outcomes/job-views.js'
export {
  isAhead,
  isListFull,
  isTooLate,
  type Schedule,
  type Span,
  startDelayMs,
  TAKEOVER,
  UNTIL_RESUMED,
} from './outcomes/schedule.js'
export type { ScheduleView, Turn } from './outcomes/schedule-views.js'
export { isCurrentTag, keyChangedDetail, keyTag } from './quotas/key-tag.js'
