/**
 * The format: one number for all that members share, so that a cluster can go from one version of Leasehold to the next member by
 * member: commands in the log, rows of the state, what is said on links. A version may change it by one step, and knows the
 * one before as well. What is new in a format must never be written before every member has said that it knows it.
 */

/** First and last format that a version knows. */
export interface Formats {
  readonly min: number
  readonly max: number
}

/** Of this version. */
export const FORMATS: Formats = { min: 1, max: 4 }

/** The first that has quotas. */
export const QUOTA_FORMAT = 2

/** The first in which offers pass over those whose connection is lost, while somebody else waits. */
export const PRESENCE_FORMAT = 3

/** The first in which a change of a quota may name the version that it was made for. */
export const CONDITION_FORMAT = 3

/** The first in which buckets are refilled at the rate that was written, instead of 0.995 of it. */
export const RATE_FORMAT = 3

/** The first in which what was counted under a key can be put right. */
export const KEY_FORMAT = 3

/** The first that has pools. */
export const POOL_FORMAT = 3

/** The first that has keys and roles. */
export const ACCESS_FORMAT = 3

/** The first in which the state machine checks rights on a quota's parent, and drops waiters that lose access. */
export const RIGHTS_FORMAT = 4

/** The first in which pools track which lost workers were replaced, admit scale-ups in one window, and keep a history for lookback. */
export const POOL_REPLACEMENT_FORMAT = 4

/** The first in which an allocation sets tokens aside for the take that has waited longest. */
export const PRIORITY_FORMAT = 4

/** The first in which the leader can drop old tombstones of grants to stay within the memory budget. */
export const TRIM_ENDINGS_FORMAT = 4

/** The first in which a follower can forward a membership change to the leader. */
export const FORWARDED_CHANGE_FORMAT = 4

/** In use in every cluster until all of its members know more. */
export const FIRST_FORMAT = 1
