/**
 * Shared schemas, and those for lease writes, history and the cluster. They both validate requests and generate
 * /openapi.json. Request schemas reject unknown fields. Response schemas allow them, so that fields can be added.
 */
import {
  BACKOFF_CAUSE,
  type BackoffCause,
  BUCKET,
  CLUSTER_EVENT_TYPES,
  type ClusterEventType,
  ERRORS,
  type ErrorCode,
  type ErrorReason,
  EVENT_GROUPS,
  EVENT_TYPES,
  type EventCause,
  type FieldPath,
  GRANTED,
  JOB_HELD,
  LEASE_OPS,
  LEASE_VIEW,
  LIMIT,
  LIMITS,
  type LossReason,
  NAME,
  NEXT,
  named,
  OFFER,
  PERIODS,
  PREFIX,
  type ProblemFacts,
  type QuotaChange,
  RECORDED,
  REPLAYED,
  type RecoveryCause,
  type RunOutcome,
  SCHEDULED_RUN,
  type SuspensionReason,
  TOKEN,
} from '@leasehold/protocol'
import type { TProperties, TSchema } from 'typebox'
import * as Type from 'typebox'
import { omit, requestProperties, responseProperties, schemaOf } from './declared.js'
import { Int32, withInt32 } from './widths.js'

/** An object schema that rejects unknown fields. */
export const Exact = <P extends TProperties>(properties: P) => Type.Object(properties, { additionalProperties: false })

export const Name = schemaOf(NAME)
export const Named = (meaning: string): typeof Name => schemaOf(named(meaning))
export const Token = schemaOf(TOKEN)
export const Nullable = <T extends TSchema>(schema: T) => Type.Union([schema, Type.Null()])
export const Ms = (description: string) => Type.Integer({ minimum: 0, description })
export const Count = (description: string) => Type.Integer({ minimum: 0, description })
/** A count of things that have a limit, such as workers. A count of events or tokens can exceed 32 bits. */
export const SmallCount = (description: string) => Int32(Count(description))
export const IntegerField = (minimum: number, maximum: number, defaultValue: number, description: string) =>
  Type.Integer({ minimum, maximum, default: defaultValue, description })
export const Enum = <Value extends string>(values: readonly Value[], description: string) => {
  const literals = values.map((value) => Type.Literal(value))
  return Type.Unsafe<Value>(Type.Union(literals, { description }))
}
/** An enum in a response that the document shows as a string, so that generated clients accept later values. */
export const OpenEnum = <Value extends string>(description: string) => Type.Unsafe<Value>(Type.String({ description }))
export const Replayed = schemaOf(REPLAYED)
export const Next = schemaOf(NEXT)

const view = responseProperties(LEASE_VIEW.fields)
export const Ttl = Int32(view.ttlMs)

export const ResourceName = Named('The lease, job, quota, pool or role')
export const NameParams = Type.Object({ name: ResourceName })
export const NoQuery = Exact({})

export const AcquireBody = Exact(
  requestProperties(omit(LEASE_OPS.acquire.fields, 'name', 'groups', 'dateMs', 'version', 'dueMs', 'nextMs')),
)
export const HolderQuery = Exact(requestProperties(omit(LEASE_OPS.revoke.fields, 'name')))
/** Renew and release share it, because generated clients depend on its name. */
export const TokenBody = Exact(
  requestProperties(omit({ ...LEASE_OPS.release.fields, ...LEASE_OPS.renew.fields }, 'name', 'dateMs')),
)
export const TransferBody = Exact(requestProperties(omit(LEASE_OPS.transfer.fields, 'name')))

export const Limit = requestProperties({ LIMIT }).LIMIT
const Prefix = Type.Optional(schemaOf(PREFIX))
const After = Type.Optional(Type.String({ description: 'Continue after this cursor' }))
export const ListQuery = Exact({
  prefix: Prefix,
  after: Type.Optional(Type.String({ description: 'Continue after this name' })),
  limit: Limit,
})
const TimeRange = {
  since: Type.Optional(Type.String({ description: 'Only events at or after this time, such as 2026-11-22T18:18:05Z' })),
  until: Type.Optional(Type.String({ description: 'Only events before this time' })),
}
export const ClusterEventsQuery = Exact(TimeRange)
export const EventsQuery = Exact({
  after: After,
  limit: Limit,
  type: Type.Optional(
    Type.String({
      maxLength: 1_024,
      description: `Only these event types or groups (${Object.keys(EVENT_GROUPS).join(', ')}), separated by commas. Elections and membership changes are at /v1/cluster/history`,
    }),
  ),
  principal: Type.Optional(
    Type.String({ minLength: 1, maxLength: 1_024, description: 'Only events of this principal' }),
  ),
  holder: Type.Optional(
    Type.String({
      minLength: 1,
      maxLength: 1_024,
      description: 'Only events of this holder, such as a key of a quota',
    }),
  ),
  ...TimeRange,
  order: Type.Optional(
    Type.Union([Type.Literal('oldest'), Type.Literal('newest')], {
      default: 'oldest',
      description: 'Which events come first',
    }),
  ),
  gaps: Type.Optional(
    Type.Union([Type.Literal('fail'), Type.Literal('skip')], {
      default: 'fail',
      description:
        'With `skip`, paging continues past events that this member lacks, and lists them in `gaps`. If ' +
        '`since` reaches trimmed events, the page has trimmedBefore instead of an error',
    }),
  ),
})
export const AllEventsQuery = Exact({ prefix: Prefix, ...EventsQuery.properties })
export const WatchQuery = Exact({ prefix: Prefix, after: After })

export const ClusterId = Type.String({ description: 'Unique ID of the cluster. A restore creates a new one' })

export const OptionalBackoffCause = Type.Optional(
  Type.Unsafe<BackoffCause | undefined>(OpenEnum(BACKOFF_CAUSE.schema.description as string)),
)

export const Granted = Type.Object({
  name: view.name,
  ...withInt32(omit(responseProperties(GRANTED.fields), 'recorded', 'run'), 'ttlMs', 'remainingMs', 'slot', 'slots'),
  clusterId: ClusterId,
  run: Type.Optional(
    Type.Object(responseProperties(SCHEDULED_RUN.fields), { description: 'Present if the request has `scheduled`' }),
  ),
  recorded: Type.Optional(
    Type.Object(
      {
        ...withInt32(omit(responseProperties(RECORDED.fields), 'backoffCause'), 'backoffMs', 'attempt'),
        backoffCause: OptionalBackoffCause,
      },
      {
        description: 'Present if the request has `record`, and the cluster keeps one',
      },
    ),
  ),
})
export const Offered = Type.Object({
  name: view.name,
  holder: view.holder,
  offered: Type.Literal(true),
  ...withInt32(responseProperties(OFFER.fields), 'claimWithinMs', 'ttlMs', 'slot', 'slots'),
  clusterId: ClusterId,
  clusterMs: Ms('Cluster time of the response'),
})
export const Canceled = Type.Object({
  canceled: Type.Literal(true),
  ...responseProperties(LEASE_OPS.cancelWait.reply.fields),
})
export const Released = Type.Object({ released: Type.Literal(true), replayed: Replayed })
export const Transferred = Type.Object({
  released: Type.Literal(true),
  offered: Type.Literal(true),
  replayed: Replayed,
})
export const Revoked = Type.Object({ revoked: Type.Literal(true), token: Token, replayed: Replayed })

const Outcome = Type.Object(
  {
    result: Type.String({ description: 'succeeded or failed' }),
    error: Type.Optional(Type.String({ description: "If it failed, the error's class and code" })),
  },
  { description: 'How the last run or round under a recorded grant ended. The hash does not cover it' },
)
const Assigned = (description: string) =>
  Type.Optional(Type.Union([Type.String(), Int32(Type.Integer({ minimum: 1 })), Type.Null()], { description }))
const Change = Type.Object(
  {
    kind: Type.String({
      description: 'reset, grant, plan, anchor, erased, kept, or a kind that a later version adds',
    }),
    tokens: Type.Optional(
      Type.Object(Object.fromEntries(PERIODS.map((per) => [per, Type.Optional(Type.Integer())])), {
        description: 'By period: what a reset cleared, or what a grant added (if negative, took back)',
      }),
    ),
    from: Assigned('The plan or the anchor before the change; null if there was none'),
    to: Assigned('The plan or the anchor after the change; null if it was removed'),
    subscribed: Type.Optional(
      Type.Boolean({ description: 'True if a subscription set the anchor, and started a new month' }),
    ),
    usage: Type.Optional(SmallCount('Keys whose usage was erased or kept')),
    plans: Type.Optional(SmallCount('Keys whose assigned plan was erased or kept')),
    anchors: Type.Optional(SmallCount('Keys whose anchor was erased or kept')),
  },
  {
    description:
      'What a quotaSet changed about one key, or what a quotaDeleted did with the records of all keys. The hash does not cover it',
  },
)

const PendingPlanChange = Type.Object(
  {
    from: Nullable(Type.String({ description: "The key's plan now" })),
    to: Nullable(Type.String({ description: 'Its plan from atMs on. If it equals from, a pending plan was removed' })),
    atMs: Count('Unix time of the change'),
  },
  { description: 'A change of plan at renewal. The hash does not cover it' },
)

const settingChange = Type.Object({
  setting: Type.String({
    description:
      'The name of a setting, or `rate`, `allowance`, `plans.PLAN.rate`, `plans.PLAN.allowance` or `keys.KEY`',
  }),
  from: Nullable(Type.String({ description: 'The old value; null if there was none' })),
  to: Nullable(Type.String({ description: 'The new value; null if it was removed' })),
})

/** The response to an update of a quota or a pool. */
export const Updated = Type.Object({
  name: Named('The quota or pool'),
  version: Type.Integer({ minimum: 1, description: 'The version after the update' }),
  replayed: Replayed,
  changes: Type.Optional(Type.Array(settingChange, { description: 'What the update changed. Absent in a replay' })),
})

export const IfVersion = Type.Optional(
  Type.Integer({
    minimum: 0,
    maximum: LIMITS.tokenMax,
    description: 'Apply the update only to this version. It is the same as If-Match, for a proxy that removes headers',
  }),
)

const Settings = Type.Object(
  {
    changes: Type.Array(settingChange),
    omitted: SmallCount('Further changes, which were not recorded'),
  },
  {
    description:
      'What a quotaSet or poolSet changed in the spec. It needs quota:read or pool:read on the name. The hash does not cover it',
  },
)

export const HistoryEvent = Type.Object({
  seq: Type.Integer({ minimum: 1, description: 'Position in the history' }),
  cursor: Type.String({ description: 'Pass as `after` to continue after this event' }),
  type: Enum(EVENT_TYPES, 'The kind of change'),
  name: Named('The lease, quota, pool or role that changed. For an API key, its principal'),
  holder: Type.String({
    description: 'The lease holder, worker, tenant, API key ID, or key of a per-key quota; otherwise empty',
  }),
  token: Type.Integer({
    minimum: 1,
    maximum: LIMITS.tokenMax,
    description: 'The fencing token of a lease or worker, or the version of a quota, pool or shard',
  }),
  reason: Nullable(
    OpenEnum<LossReason>('Why the grant ended, as in LEASE_LOST, or expired for an API key; otherwise null'),
  ),
  cause: OpenEnum<EventCause>('What triggered the change, such as acquire, release or ttl'),
  principal: Type.String({ description: 'The principal that requested the change, or whose grant expired' }),
  at: Type.String({ description: "Time by the leader's wall clock, in ISO 8601; for display only" }),
  clusterMs: Ms('Cluster time of the change'),
  member: Type.String({ description: 'The member that proposed the log entry with this change' }),
  term: Type.Integer({ minimum: 1, description: 'Raft term of that log entry' }),
  renewals: Count('How often the grant had been renewed'),
  vacant: Type.Boolean({ description: 'True if the lease is neither held nor offered after this change' }),
  change: Type.Optional(Type.Unsafe<QuotaChange>(Change)),
  pendingPlan: Type.Optional(PendingPlanChange),
  settings: Type.Optional(Settings),
  outcome: Type.Optional(Type.Unsafe<RunOutcome>(Outcome)),
  previousHash: Type.String({ description: 'Hash of the previous event' }),
  hash: Type.String({ description: "Hex SHA-256 over previousHash and the event's canonical bytes" }),
})
export const Events = Type.Object({
  events: Type.Array(HistoryEvent),
  next: Next,
  head: Type.Optional(Type.String({ description: 'After the last page, pass as `after` to poll for newer events' })),
  remaining: Type.Optional(Count('Events of the time range, matching or not, that the next pages have yet to search')),
  trimmedBefore: Type.Optional(
    Type.String({ description: 'On the page at the old end of the range: events before this time were trimmed' }),
  ),
  gaps: Type.Optional(
    Type.Array(Type.Object({ first: Count('First missing `seq`'), last: Count('Last missing `seq`') }), {
      description: 'Events of any name that were not trimmed, but that this member lacks. Absent if there are none',
    }),
  ),
})

export const EventStream = Type.String({ description: 'Server-sent events: id is the cursor, data the event as JSON' })
export const Backup = Type.String({ description: 'A backup, for `leasehold restore`', format: 'binary' })
export const Exposition = Type.String({ description: 'Metrics in the Prometheus text format' })

const MemberId = Type.String({ description: 'Member ID: a name without @' })
const Format = (description: string) => Int32(Type.Integer({ minimum: 1, description }))
export const Member = Type.Object({
  id: MemberId,
  role: Enum(['leader', 'follower', 'learner'], 'Role in the cluster'),
  url: Nullable(Type.String({ description: 'URL for clients; null if the member has not published one' })),
  peerUrl: Nullable(Type.String({ description: 'HOST:PORT for other members' })),
  voter: Type.Boolean({
    description: 'Whether the member counts toward the quorum; always true on etcd and PostgreSQL',
  }),
  appliedIndex: Nullable(Count('Last log entry applied; other members report it about once a second')),
  directoryId: Type.String({ description: 'ID of the data directory; it changes if the directory is wiped' }),
  reached: Nullable(Type.Boolean({ description: 'Whether the responding member has had recent contact with it' })),
  dialError: Type.Optional(
    Type.String({
      description: 'If it has had no link to the responding member for 5 s: the address dialed, and the error',
    }),
  ),
  format: Nullable(Format('Newest data format that the member supports, or the one that it holds')),
  holdsFormat: Type.Boolean({ description: 'Whether the member was started with --hold-format' }),
})
export const IdParams = Type.Object({
  id: Type.String({
    description: 'A member ID. To distinguish a new data directory from the one that it replaces, use MEMBER@DIRECTORY',
  }),
})
export const AddBody = Exact({
  id: MemberId,
  peerUrl: Type.String({ description: 'HOST:PORT on which the new member listens for other members' }),
  directoryId: Type.Optional(Type.String({ description: 'ID of its data directory. Default: fetched from peerUrl' })),
})
export const ReplaceBody = Exact({
  peerUrl: Type.Optional(Type.String({ description: "HOST:PORT of the replacement. Default: the member's address" })),
})
export const TransferLeadershipBody = Exact({
  to: Type.String({ description: 'The ID of the voter that becomes the leader' }),
})
const Etcd = Type.Object(
  {
    prefix: Type.String({ description: 'Key prefix of the cluster' }),
    endpoint: Type.String({ description: 'URL of the etcd node in use' }),
    problem: Nullable(
      Type.String({ description: 'Why etcd is unavailable, short of space or of unknown size; otherwise null' }),
    ),
    fileBytes: Nullable(Count("Size of etcd's database file; null while it is unknown")),
    usedBytes: Nullable(Count('Part of that file that is in use; null while it is unknown')),
    quotaBytes: Count("etcd's quota, as it reports it or as --etcd-quota-bytes gives it; 2^53 - 1 if it has none"),
  },
  { description: "The responding member's view of etcd; present only if the engine is etcd" },
)
const PostgresFacts = Type.Object(
  {
    version: Type.String({ description: 'Version of the server, such as 17.5' }),
    timeline: Nullable(Count('Increases with each promotion; null if the role may not read it')),
    hasSynchronousStandby: Nullable(
      Type.Boolean({ description: 'Whether synchronous_standby_names is set; null if the role may not read it' }),
    ),
    hasStandby: Type.Boolean({ description: 'Whether a standby streams from it; true if the role may not read that' }),
    hasPhysicalSlot: Type.Optional(
      Type.Boolean({ description: 'Whether it has a physical replication slot, in use or not' }),
    ),
    tableBytes: Count("Size of the cluster's table, with its indexes and dead rows"),
    deadRows: Nullable(Count('Deleted rows that vacuum has not removed yet; null if the role may not read it')),
  },
  { description: 'What the server last reported; null while that is unknown' },
)
const StoredHistory = Type.Object(
  {
    sinceMs: Nullable(Ms('When its oldest event happened, in Unix time; null while it is empty')),
    bytes: Count('Its compressed size'),
    bytesMax: Count("The member's --postgres-history-bytes"),
  },
  { description: "The schema's copy of the history; later events are in the log" },
)
export const Downtime = Type.Object(
  {
    minMs: Ms('At least this long'),
    maxMs: Ms('At most this long: the time from the previous log entry to the election'),
  },
  {
    description:
      "How long the cluster did not serve before an election, by the leaders' clocks. The two bounds are " +
      'within 0.5 s if a lease was held, and otherwise within about a minute. Absent if it is unknown',
  },
)
const Recovery = Type.Object(
  {
    cause: OpenEnum<RecoveryCause>(
      '`failover`: PostgreSQL promoted a standby. `move`: the schema moved to another PostgreSQL, as in a ' +
        'major upgrade. `loss`: an operator ran `recover postgres --accept-loss`. `restore`: the cluster was ' +
        'rebuilt from a backup or from one data directory. After the last two, some writes may be lost. Later ' +
        'versions may add causes',
    ),
    restoredEntries: Count('Log entries that the database lacked, and that members put back'),
  },
  { description: 'What happened to the log before an election. Absent if nothing did, or it was not recorded' },
)
const LastFailover = Type.Object(
  {
    atMs: Ms('When the cluster served again, in Unix time'),
    ageMs: Ms('Time since then'),
    downtime: Type.Optional(Downtime),
    recovery: Recovery,
  },
  { description: 'The last failover or accepted loss among the cluster events; absent if they have none' },
)
const Postgres = Type.Object(
  {
    endpoint: Type.String({ description: 'Host, port and database, without credentials' }),
    schema: Type.String({ description: 'Schema of the cluster' }),
    problem: Nullable(Type.String({ description: 'Why PostgreSQL cannot be used, and what to do; otherwise null' })),
    awaitsRecovery: Type.Boolean({ description: 'Whether the problem lasts until `leasehold recover postgres`' }),
    losslessFailover: Type.Boolean({ description: 'Whether the member has --postgres-lossless-failover' }),
    armed: Type.Boolean({
      description:
        'Whether members resume after a failover by themselves, which they do once one has seen a standby or a promotion',
    }),
    facts: Nullable(PostgresFacts),
    history: Type.Optional(StoredHistory),
    lastFailover: Type.Optional(LastFailover),
  },
  { description: "The responding member's view of PostgreSQL; present only if the engine is postgres" },
)
const Wait = Type.Object(
  {
    cause: Enum(
      ['words', 'entries', 'witness', 'outsider', 'loss'],
      "What it waits for: members' reports of their last entries, a member that has the lost entries, an operator, " +
        'the end of a delay after all earlier members crashed, or the end of `recover postgres --accept-loss`',
    ),
    members: Type.Array(Type.String(), { description: 'Names of the members that it waits for' }),
    leftMs: Nullable(Ms('Time until the wait ends; null unless time alone ends it')),
    command: Nullable(Type.String({ description: 'Command that ends the wait; null if it needs none' })),
    message: Type.String({ description: 'Explanation for humans' }),
  },
  { description: 'Why the cluster does not serve, although PostgreSQL answers; present only while it waits' },
)
const LastBackup = Type.Object(
  {
    takenAtMs: Nullable(Ms('When the newest recorded backup was taken, in Unix time; null if there is none')),
    ageMs: Ms('Age of that backup; if there is none, how long the cluster has been without one'),
  },
  { description: 'The last backup; null until an upgrade from an early release has finished' },
)
export const ClusterEvent = Type.Object({
  id: Count('Increases by 1 with each cluster event'),
  type: OpenEnum<ClusterEventType>(`${CLUSTER_EVENT_TYPES.join(', ')}, or a type that a later version adds`),
  member: Type.String({ description: 'The member that was elected, added, promoted or removed' }),
  previousLeader: Nullable(
    Type.String({ description: 'For an election, the previous leader if known; otherwise null' }),
  ),
  directoryId: Nullable(
    Type.String({ description: "For a membership change, the member's data directory; otherwise null" }),
  ),
  term: Count('The term in which it happened'),
  at: Type.String({ description: "When it happened, by the leader's clock" }),
  afterSeq: Count('The `seq` of the last history event before it, or 0 if there was none'),
  downtime: Type.Optional(Downtime),
  recovery: Type.Optional(Recovery),
})
export const ClusterEvents = Type.Object({
  events: Type.Array(ClusterEvent, { description: 'Oldest first' }),
  trimmedBefore: Type.Optional(
    Type.String({ description: 'Present if the range reaches back to trimmed events: those before this time' }),
  ),
})
const Election = Type.Object(
  { atMs: Ms('When the leader was elected, in Unix time'), ageMs: Ms('Time since then') },
  { description: "The current leader's election; null if it was not recorded, like that of a cluster's first leader" },
)
export const BackupRecordBody = Exact({
  clusterId: Type.String({ maxLength: 255, description: 'The cluster that the backup was taken from' }),
  takenAtMs: Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER, description: 'Unix time of the backup' }),
})
export const BackupRecorded = Type.Object({})
export const DisplayName = Nullable(
  Type.String({ description: "The cluster's name, from the responding member's --display-name; null if it has none" }),
)

export const Cluster = Type.Object({
  clusterId: ClusterId,
  displayName: DisplayName,
  leader: Nullable(Type.String({ description: 'Member ID of the leader; null if none is known' })),
  term: Count('Current term; it increases with each new leader'),
  election: Type.Optional(Nullable(Election)),
  commitIndex: Count('Index of the last committed log entry'),
  clusterMs: Ms('Cluster time: milliseconds since the cluster was created, independent of wall clocks'),
  members: Type.Array(Member),
  leases: SmallCount('Lease slots in use, including offers and lock-delays. An exclusive lease has one'),
  waiters: SmallCount('Acquire requests waiting for a lease'),
  version: Type.String({ description: 'Leasehold version of the responding member' }),
  format: Format('Data format in use; it advances once every member supports a newer one'),
  backup: Nullable(LastBackup),
  engine: Enum(['raft', 'etcd', 'postgres'], 'Where the replicated log is kept: in built-in Raft, etcd or PostgreSQL'),
  etcd: Type.Optional(Etcd),
  postgres: Type.Optional(Postgres),
  wait: Type.Optional(Wait),
})

export const ReplacementPending = Type.Object({
  ...Cluster.properties,
  pending: Type.String({ description: 'What the replacement is waiting for; repeat the request to continue it' }),
})

export const Healthy = Type.Object({ ok: Type.Literal(true) })
export const Ready = Type.Object({ ready: Type.Literal(true) })

export const bucketState = responseProperties(BUCKET)

/** A number that is left out of the body if it is undefined. */
const Unset = (schema: TSchema) => Type.Unsafe<number | undefined>(schema)
export const LimitState = Type.Object({
  name: Type.String({ description: "An allowance's period, such as month, or a rate's, such as 1m or 30d" }),
  kind: Enum(['rate', 'allowance'], 'A rate, or an allowance in a calendar window'),
  limit: Count("A rate's burst, or an allowance's tokens plus those granted for this window"),
  windowMs: Type.Number({ description: "Time that a rate's empty bucket takes to fill, or the length of the window" }),
  remaining: Count('Whole tokens left'),
  resetMs: Ms("Time until a rate's bucket is full again, or until an allowance's window ends"),
  exhausted: Type.Boolean({
    description: 'In a denial, whether it has too few tokens for the take. In a read, whether it has none',
  }),
  used: Type.Optional(Unset(Count('Allowances only: tokens used in this window, which can exceed limit'))),
  resetAtMs: Type.Optional(Unset(Ms('Allowances only: Unix time at which the window ends'))),
})
export const Limits = Type.Optional(
  Type.Array(LimitState, { description: 'Each rate, then each allowance. Absent if the only limit is one rate' }),
)

/** A field that only problems with this code have. */
const Only = <Schema extends TSchema>(code: ErrorCode, schema: Schema, description: string) =>
  Type.Optional<Schema>({ ...schema, description: `${code}: ${description}` })

export const UnreadyCause = Type.Optional(
  OpenEnum<string>('Why the member cannot serve, such as starting, noQuorum, etcdUnavailable or postgresUnavailable'),
)

export const Problem = Type.Object(
  {
    code: OpenEnum<ErrorCode>('Stable error code, such as LEASE_HELD. Each response lists its codes'),
    title: Type.String({ description: 'Short summary of the error code' }),
    status: Type.Integer({ minimum: 100, maximum: 599, description: 'HTTP status code' }),
    detail: Type.String({ description: 'Explanation for humans; programs should use code' }),
    retryable: Type.Boolean({ description: 'Whether the same request may succeed later' }),
    executed: Type.Optional(Type.Literal(false, { description: 'Present if the request was certainly not executed' })),
    retryAfterMs: Type.Optional(
      Type.Integer({
        minimum: 1,
        description: 'How long to wait before retrying. The header Retry-After has it in seconds',
      }),
    ),
    requestId: Type.Optional(Type.String({ description: 'Identifies the request in the server log' })),
    unreadyCause: UnreadyCause,
    etcdProblem: Only('NO_QUORUM', Type.String(), 'what is wrong with etcd, if the caller may see it'),
    postgresProblem: Only('NO_QUORUM', Type.String(), 'what is wrong with PostgreSQL, if the caller may see it'),
    missing: Type.Optional(
      OpenEnum<Required<ProblemFacts>['missing']>(
        'What the request lacks: credential, permission, webSocketUpgrade, or the allowance that it asks about',
      ),
    ),
    header: Type.Optional(Type.String({ description: 'Idempotency-Key or Leasehold-Sequence, if it is the cause' })),
    cost: Only('INVALID_ARGUMENT', Count(''), 'a cost that can never be admitted'),
    costMax: Only('INVALID_ARGUMENT', Count(''), 'with cost, the most that the quota admits at once'),
    completeSince: Type.Optional(
      Type.String({ description: 'The earliest endedSince (USAGE_DROPPED) or since (CURSOR_COMPACTED) that succeeds' }),
    ),
    leaseName: Type.Optional({
      ...Name,
      description: "LEASE_HELD and LEASE_LOST: the lease, unless it is a pool's worker",
    }),
    holder: Only('LEASE_HELD', Name, 'the current holder; of several, the one that expires first'),
    remainingMs: Only('LEASE_HELD', Int32(Ms('')), 'time until the lease may be free'),
    meta: Only('LEASE_HELD', view.meta, "the holder's meta"),
    replayed: Only('LEASE_HELD', Replayed, 'true if this is the result of an earlier attempt'),
    job: Only(
      'LEASE_HELD',
      Type.Object({
        ...withInt32(omit(responseProperties(JOB_HELD.fields), 'overran'), 'retryInMs'),
        overran: Type.Optional(Type.Unsafe<boolean | undefined>(schemaOf(JOB_HELD.fields.overran))),
      }),
      'for record "job", how the job has gone',
    ),
    token: Only('LEASE_LOST', Token, 'the fencing token'),
    reason: Type.Optional(
      OpenEnum<ErrorReason | LossReason | SuspensionReason>(
        'Which case of its code this is. LEASE_LOST: why the grant ended. QUOTA_EXCEEDED: paused or blocked, if not too few tokens',
      ),
    ),
    values: Type.Optional(
      Type.Unsafe<Readonly<Record<string, unknown>>>(
        Type.Object({}, { additionalProperties: true, description: 'The names and numbers of the reason' }),
      ),
    ),
    field: Type.Optional(
      Type.Unsafe<FieldPath>(Type.Array(Type.String(), { description: 'The path of the field that was refused' })),
    ),
    quota: Only('QUOTA_EXCEEDED', Name, 'the quota that denied the take'),
    remaining: Only('QUOTA_EXCEEDED', bucketState.remaining, 'whole tokens left'),
    limit: Only('QUOTA_EXCEEDED', bucketState.limit, 'the most tokens that can be taken at once'),
    resetMs: Only('QUOTA_EXCEEDED', bucketState.resetMs, 'time until the bucket is full again'),
    limits: Only('QUOTA_EXCEEDED', Type.Array(LimitState), 'each rate and allowance, unless there is only one rate'),
    exhausted: Only('QUOTA_EXCEEDED', Type.Array(Type.String()), 'the names of the limits that ran out, with limits'),
    whenUnavailable: Only(
      'QUOTA_EXCEEDED',
      Enum(['deny', 'allow'], ''),
      "the quota's setting, for takes during an outage",
    ),
  },
  { description: 'An error, as a problem document (RFC 9457)' },
)

/** Errors of any route that can have a request body. */
export const BODY_ERRORS = ['UNSUPPORTED_MEDIA_TYPE', 'TOO_LARGE'] as const

const COMMON_ERRORS = [
  'INVALID_ARGUMENT',
  'UNAUTHENTICATED',
  'FORBIDDEN',
  'NO_QUORUM',
  'NOT_ACCEPTABLE',
  'WRONG_CLUSTER',
  'OVERLOADED',
  'SHUTTING_DOWN',
  'INTERNAL',
] as const

const Header = (description: string) => Type.Optional(Type.String({ description }))

/** Headers that any operation accepts. */
export const Headers = Type.Object({
  'leasehold-client': Header(
    "The principal, while authentication is disabled. Without it, the principal is the client's IP " +
      'address, which can change between retries',
  ),
  'leasehold-cluster-id': Header(
    'The clusterId that you expect. In another cluster, the routes of leases, jobs, pools, quotas and the ' +
      'history fail with 421 WRONG_CLUSTER. Takes and their cancels, settles, resets, grants of tokens and ' +
      'subscriptions ignore it',
  ),
  'leasehold-remaining-ms': Header(
    'Your deadline: the member rejects the request if it cannot start within this time. The default and ' +
      'the maximum are 10000',
  ),
  'leasehold-attempt': Header('Attempt number, starting at 1; under overload, retries are served first'),
  'leasehold-criticality': Header(
    '`critical`, `default` or `sheddable`. Under overload, `sheddable` requests are rejected first',
  ),
})
export const IdempotentHeaders = Type.Object({
  ...Headers.properties,
  'idempotency-key': Header('Identifies the request across retries: 1 to 255 visible ASCII characters'),
})
export const CancelHeaders = Type.Object({
  ...IdempotentHeaders.properties,
  'leasehold-sequence': Header(
    '`ID:NUMBER:LOWEST`, which identifies an acquire in place of an Idempotency-Key. It also acknowledges ' +
      'the requests of this ID below LOWEST',
  ),
})
export const AcquireHeaders = Type.Object({
  ...CancelHeaders.properties,
  'leasehold-poll-ms': Header(
    'Wait by polling, to detect a stalled member. A queued request returns 409 STILL_WAITING after this ' +
      'time, such as 1000. Repeat it within 1 s, or it counts as closed. If no response comes, repeat it on ' +
      'another member. It needs an Idempotency-Key or a Leasehold-Sequence',
  ),
})
export const TakeHeaders = Type.Object({
  ...IdempotentHeaders.properties,
  'leasehold-poll-ms': Header(
    'Wait by polling, as you should behind a proxy. A queued take returns 409 STILL_WAITING after this ' +
      'time. Repeat it within 1 s, with the remaining wait as waitMs. It needs an Idempotency-Key. Never ' +
      'keep a take open at two members, because both would charge it',
  ),
  'leasehold-caller': Header(
    'With waitMs: identifies the caller. The callers of a shared quota take turns, so give each process ' +
      'its own value. Default: the value of Leasehold-Client',
  ),
  'leasehold-waited-ms': Header(
    "With waitMs: the time since the take's first request. Send it with each poll, so that the take keeps " +
      'its place on any member',
  ),
  'leasehold-behind': Header(
    'With waitMs: how many takes wait in the client behind this one. It affects only the counts of waiting ' + 'takes',
  ),
  'leasehold-retries-within-ms': Header(
    'States that the client repeats a denied take if its retry time is shorter than this. Such a take is ' +
      'not counted as denied',
  ),
})

/** The schema of a response, for the compiler only. If Fastify saw it, handlers could not return their reply. */
export interface Success<Schema> {
  readonly '~schema': Schema
}

/** A route's responses by status: its successes, the errors in `codes`, and the errors that any route can return. */
export function responses<Own extends Readonly<Record<number, TSchema>>>(
  own: Own,
  codes: readonly ErrorCode[] = [],
  type = 'application/json',
): { [Status in keyof Own]: Success<Own[Status]> } {
  const byStatus = new Map<number, ErrorCode[]>()
  for (const code of new Set([...codes, ...COMMON_ERRORS])) {
    const { status } = ERRORS[code]
    byStatus.set(status, [...(byStatus.get(status) ?? []), code])
  }
  const all: Record<number, object> = {}
  for (const [status, schema] of Object.entries(own))
    all[Number(status)] = { description: 'Success', content: { [type]: { schema } } }
  for (const [status, errors] of byStatus) {
    const content = { 'application/problem+json': { schema: Problem } }
    all[status] = { description: errors.join(', '), content, 'x-error-codes': errors }
  }
  return all as { [Status in keyof Own]: Success<Own[Status]> }
}
