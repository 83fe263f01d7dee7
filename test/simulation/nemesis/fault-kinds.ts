/** All fault kinds. A run of many seeds fails if one of them never occurred. */
export const FAULTS = [
  'client link break',
  'client cut off',
  'client cut off one way',
  'link break',
  'link broken by a message',
  'link cut',
  'link cut one way',
  'link delay',
  'member cut off',
  'member cut off one way',
  'leader transfer',
  'leader churn',
  'crash',
  'crash at side effect',
  'crash during flush',
  'pause',
  'clock rate',
  'wall clock jump',
  'disk slow',
  'disk EIO',
  'disk ENOSPC',
  'disk hang',
  'disk bit flip',
  'disk tail lost',
  'disk wiped',
  'member joins',
  'member removed',
  // The rest are not injected directly: see INDIRECT_FAULTS.
  'write completed in a crash',
  'unsynced write lost',
  'snapshot installed',
] as const
export type FaultKind = (typeof FAULTS)[number]

/** Number of occurrences of each fault kind. */
export type FaultCounts = Map<FaultKind, number>

/** Faults that need more than one member. */
export const MULTI_MEMBER_FAULTS: ReadonlySet<FaultKind> = new Set([
  'link break',
  'link broken by a message',
  'link cut',
  'link cut one way',
  'link delay',
  'member cut off',
  'member cut off one way',
  'leader transfer',
  'leader churn',
  'disk wiped',
  'member joins',
  'member removed',
])

/** Faults that trigger any number of times once enabled. Each trigger is counted; enabling them is not. */
export const COUNTED_PER_TRIGGER: ReadonlySet<FaultKind> = new Set(['link broken by a message', 'leader churn'])

/** Consequences of other faults: a crash completes or loses a write, or a member lags enough to need a snapshot. */
export const INDIRECT_FAULTS: ReadonlySet<FaultKind> = new Set([
  'write completed in a crash',
  'unsynced write lost',
  'snapshot installed',
])
