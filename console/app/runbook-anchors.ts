/** The entries of docs/monitoring/runbook.md that banners link to. */

/** By the code of a problem that a member reports. */
export const PROBLEM_ANCHORS = {
  BACKUP_OLD: 'backup-missing',
  CERTIFICATE_EXPIRING: 'certificate-expiring',
  CLOCK_DIFFERS: 'clock-differs',
  DISK_LOW: 'disk-nearly-full',
  DISPLAY_NAME_DIFFERS: 'display-name-differs',
  ETCD_ALARM: 'etcd-alarm',
  ETCD_CANNOT_RECONNECT: 'etcd-cannot-reconnect',
  ETCD_CERTIFICATE_EXPIRING: 'etcd-certificate-expiring',
  ETCD_COMPACTION_DENIED: 'etcd-compaction-denied',
  ETCD_DOWN: 'etcd-down',
  ETCD_ENDPOINT_FAILING: 'etcd-endpoint-failing',
  ETCD_FILE_LARGE: 'etcd-file-large',
  ETCD_HALF_FULL: 'etcd-half-full',
  ETCD_NEARLY_FULL: 'etcd-nearly-full',
  ETCD_NOT_COMPACTED: 'etcd-not-compacted',
  ETCD_SIZE_UNKNOWN: 'etcd-size-unknown',
  JWT_KEYS_FAILING: 'jwt-keys-stale',
  NOT_READY: 'member-not-ready',
  PEER_LINK_DOWN: 'peer-link-down',
  POOL_FROZEN: 'pool-frozen',
  POSTGRES_AWAITING_RECOVERY: 'postgresql-awaiting-recovery',
  POSTGRES_DOWN: 'postgresql-down',
  POSTGRES_FAILOVER_DIFFERS: 'postgresql-failover-flag-differs',
  POSTGRES_VACUUM_BLOCKED: 'postgresql-vacuum-blocked',
  STATE_BUDGET: 'state-budget',
  USAGE_BUDGET: 'usage-budget',
  USAGE_TABLE_BEHIND: 'usage-table-behind',
  USAGE_TABLE_NO_SCHEMA: 'usage-table-has-no-schema',
} as const

export const ANCHORS = [
  ...Object.values(PROBLEM_ANCHORS),
  'history-damaged',
  'history-incomplete',
  'job-failing',
  'job-overdue',
  'leader-changes',
  'leader-or-partitions-failing',
  'leader-or-partitions-unowned',
  'member-down',
  'member-lagging',
  'member-not-reporting',
  'no-leader',
  'overloaded',
  'partition-workers-failing',
  'pool-crash-loop',
  'pool-shards-short',
  'pool-workers-down',
  'pool-workers-waiting',
  'pool-zones-unequal',
  'quota-paused',
  'requests-failing',
  'too-few-voters',
  'total-throttling',
  'upgrade-incomplete',
  'voter-unreachable',
] as const

export type Anchor = (typeof ANCHORS)[number]

/** The anchor of the entry with this title, as in the manual's links. */
export const anchorOfTitle = (title: string): string => title.toLowerCase().replaceAll(' ', '-')

/** Null for a code that only a newer member has. */
export const anchorOfProblem = (code: string): Anchor | null =>
  (PROBLEM_ANCHORS as Readonly<Record<string, Anchor>>)[code] ?? null
