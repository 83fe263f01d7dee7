/**
 * Format numbers for rolling upgrades. One number versions everything that members share: log commands, state rows and
 * peer messages. A release may raise it by one, and must still support the previous format. A feature of a new format
 * must not be written until every member has announced support for it. See formats.md.
 */

/** The oldest and the newest format that a release supports. */
export interface Formats {
  readonly min: number
  readonly max: number
}

/**
 * The oldest format at which a member serves. The state machine replays every format, because a log may begin at any.
 * Code outside it may assume this one.
 */
export const SERVED_FORMAT = 9

/** The formats that this release supports in its peers. */
export const FORMATS: Formats = { min: SERVED_FORMAT, max: 10 }

/** Adds quotas. */
export const QUOTA_FORMAT = 2

/** Makes lease offers skip disconnected waiters while a connected one is queued. */
export const PRESENCE_FORMAT = 3

/** Adds `ifVersion` to quota changes. */
export const CONDITION_FORMAT = 3

/** Refills buckets at the full configured rate instead of 99.5% of it. */
export const RATE_FORMAT = 3

/** Adds settling and resetting a key of a per-key quota. */
export const KEY_FORMAT = 3

/** Adds pools. */
export const POOL_FORMAT = 3

/** Adds API keys and roles. */
export const ACCESS_FORMAT = 3

/** Makes the state machine check permissions on a quota's parent, and drop waiters that lose access. */
export const RIGHTS_FORMAT = 4

/** Makes pools track which lost workers were replaced, admit scale-ups in one window, and keep a lookback history. */
export const POOL_REPLACEMENT_FORMAT = 4

/** Adds worker meta, takeover, leaving with `keepPlace`, cordons and stored shard sizes to pools. */
export const POOL_ROUTING_FORMAT = 4

/** Makes pools recognize a scale-down by disposal, and put replacement workers to use sooner. Adds `crashed`. */
export const POOL_EXIT_FORMAT = 5

/** Lets an allocation set tokens aside for the take that has waited longest. */
export const PRIORITY_FORMAT = 4

/** Lets the leader drop old tombstones of grants to stay within the memory budget. */
export const TRIM_TOMBSTONES_FORMAT = 4

/** Lets a lease have several holders (`slots`), and a revoke name one of them. */
export const SLOTS_FORMAT = 4

/** Adds pausing a quota, blocking a key, and the verb `quota:control`. */
export const QUOTA_CONTROL_FORMAT = 4

/** Records when the last backup was taken. */
export const BACKUP_RECORD_FORMAT = 4

/** Adds API keys that expire. */
export const KEY_EXPIRY_FORMAT = 4

/** Lets roles name JWT groups, which acquires, waiters and quota changes then carry. */
export const GROUP_FORMAT = 4

/** Adds `ifVersion` to role changes. */
export const ROLE_CONDITION_FORMAT = 5

/** Lets a quota change its parent while it has outstanding tokens, and adds `unpaid` to allotments. */
export const QUOTA_MOVE_FORMAT = 5

/** Stores the key sets that members fetch from JWT issuers. */
export const ISSUER_KEYS_FORMAT = 5

/** Lets roles name, and callers have, groups that are longer than a name. */
export const LONG_GROUP_FORMAT = 5

/** Adds acquires that wait without a time limit, and regain their place after an eviction. */
export const WAIT_FOREVER_FORMAT = 5

/** Lets the leader extend the time to claim an offer while etcd is slow. */
export const OFFER_EXTENSION_FORMAT = 5

/** Adds allowances, their usage, and the anchors of keys. */
export const ALLOWANCE_FORMAT = 5

/** Stores when each grant and each wait began. */
export const START_TIME_FORMAT = 5

/** Records elections and membership changes. */
export const CLUSTER_EVENTS_FORMAT = 5

/** Lets a session acknowledge replies without a request, and exempt the record of a long wait from its ack mark. */
export const ACKNOWLEDGE_FORMAT = 6

/** Lets a server move to etcd as the same cluster. Older versions know neither its marks nor when to join it. */
export const ETCD_IMPORT_FORMAT = 6

/** Lets a member take back the usage of a take whose shared tokens expired while it was being committed. */
export const USAGE_REVERSAL_FORMAT = 6

/** Records plans, estimates and resets in usage, and keeps it when its quota is pruned or is no longer per-key. */
export const USAGE_RECORD_FORMAT = 6

/** A release can keep the lease held for a while. */
export const KEEP_LEASE_FORMAT = 6

/** Adds subscriptions, which end a key's month early and start another. */
export const SUBSCRIPTION_FORMAT = 7

/** Records the old and new settings of quotas and pools in the history. */
export const SETTING_HISTORY_FORMAT = 7

/** Adds outcome records, and the windows of jobs with attempts. */
export const OUTCOME_FORMAT = 7

/** Keeps the last runs in outcome records, and a window whose record is deleted. Adds `retryDelayMs` and `daemon`. */
export const RUNS_FORMAT = 8

/** Adds reservations that expire. */
export const RESERVATION_FORMAT = 8

/** Lets a key's plan change at its renewal. */
export const PENDING_PLAN_FORMAT = 8

/** Allows more than `assignedKeysMin` plans and anchors, and retires those of a deleted quota that is created again. */
export const MILLION_KEYS_FORMAT = 8

/** Adds `ageMs` and `startError` to the acquire of a job, and records more ends of a run as failures. */
export const DELAYED_CALL_FORMAT = 9

/** Keeps a copy of the history in PostgreSQL, which every leader must maintain. */
export const STORED_HISTORY_FORMAT = 9

/** Raises the layout of the keys in PostgreSQL, which shuts out the versions whose writers take only an advisory lock. */
export const ROW_LOCK_FORMAT = 9

/** Logs the member processes of a cluster on PostgreSQL, which lets them resume it after a failover. */
export const ROSTER_FORMAT = 9

/** Lets the leader fit the outcome records and the records of dropped usage to the members' heaps. */
export const TRIM_OUTCOMES_FORMAT = 9

/** Lets a logged set keep the plans of a quota. */
export const KEPT_PLANS_FORMAT = 9

/** Lets a role have the verb `quota:assign`. */
export const ASSIGN_VERB_FORMAT = 9

/** Lets a rule cover a name together with the names under it (`includeName`). */
export const RULE_NAME_FORMAT = 9

/** Records, for each quota and period, the last window that was dropped with usage. */
export const DROPPED_USAGE_FORMAT = 9

/** Records the time of the last history event that was trimmed. */
export const TRIM_TIME_FORMAT = 9

/** Sends the settle of an estimate to a plan that has reserved it, if the take's date leads to another. */
export const FOUND_ESTIMATE_FORMAT = 9

/** Stores in a reservation the latest attempt that got it, so that a full refund fences all earlier ones. */
export const LATEST_ATTEMPT_FORMAT = 9

/** Ends a kept grant and a window's `atLeastMs` by the members' date too. Adds `dateMs` and `afterWindow`. */
export const DATED_JOB_FORMAT = 10

/** Adds schedules. */
export const SCHEDULE_FORMAT = 10

/** Records with each election how long the cluster was down, and the recovery that preceded it. */
export const DOWNTIME_FORMAT = 10

/** Adds `total` to per-key quotas. */
export const TOTAL_FORMAT = 10

/** Records each erase of a quota's usage, so that any later leader deletes its rows from the usage table. */
export const USAGE_TABLE_FORMAT = 10

/** Keeps a quota's time zone and plans with the records of its keys. */
export const KEPT_SETTINGS_FORMAT = 10

/** Refuses a settle that no window would bill, and lets a dated charge open its windows. */
export const BILLED_SETTLE_FORMAT = 10

/** Adds `ifTag` to a key's changes of plan, grants and resets. */
export const KEY_TAG_FORMAT = 10

/** Makes pools count the crashes of their workers, and remember that an operator removed one. */
export const POOL_CRASH_FORMAT = 10

/** Records the hashes of the keys that members were started with. */
export const INIT_KEY_FORMAT = 10

/** Checkpoints may store changed usage in the blocks of a journal. */
export const USAGE_JOURNAL_FORMAT = 10

/** From this format, the leader remembers several responses for each follower, which may then overlap its per-key requests. */
export const KEY_LANES_FORMAT = 10

/** Makes a settle of 0 fence the later attempts of its take too. */
export const SETTLED_FENCE_FORMAT = 10

/** Dates an overtaken take again even if the leader's clock has not quite reached the end of its window. */
export const OVERTAKEN_SKEW_FORMAT = 10

/** The active format of a cluster until all of its members support a later one. */
export const FIRST_FORMAT = 1
