/**
 * History events: every change to a lease, quota spec, pool, schedule, API key or role, in log order. The state
 * machine emits them, and storage chains them: hash = SHA-256(previous hash, canonical bytes). See eventBytes.
 */
import type { ClusterMs, FencingToken, HistorySeq, Term, WallMs } from '../brands.js'
import type { LossReason } from '../errors.js'
import { invalidValue } from '../protocol-error.js'
import type { Period } from '../quota/allowance.js'
import type { SettingChange } from '../setting-changes.js'

/** Events about a pool, its workers and its assigned shards. */
const POOL_EVENTS = [
  'poolSet',
  'poolDeleted',
  'workerJoined',
  'workerLost',
  'workerLeft',
  'workerForgotten',
  'shardAssigned',
  'shardFreed',
  'workerCordoned',
  'workerUncordoned',
  'shardSized',
] as const
export type PoolEvent = (typeof POOL_EVENTS)[number]

const POOL_EVENT_SET: ReadonlySet<EventType> = new Set(POOL_EVENTS)

/** Whether this is a pool event. Sessions receive those only on request. */
export const isOfPool = ({ type }: Pick<HistoryEvent, 'type'>): boolean => POOL_EVENT_SET.has(type)

/** Events about API keys and roles, served only over HTTP. `name` is the principal or role; `holder` is the key ID. */
const ACCESS_EVENTS = ['keyCreated', 'keyRevoked', 'roleSet', 'roleDeleted'] as const
export type AccessEvent = (typeof ACCESS_EVENTS)[number]

const LEASE_EVENTS = ['granted', 'offered', 'released', 'expired', 'revoked', 'transferred'] as const

/** Whether this is a lease event. A quota, pool, principal or role may have the same name as a lease. */
export const isOfLease = ({ type }: Pick<HistoryEvent, 'type'>): boolean => LEASE_EVENTS.some((known) => known === type)

const QUOTA_EVENTS = ['quotaSet', 'quotaDeleted', 'quotaPaused', 'quotaResumed', 'keyBlocked', 'keyUnblocked'] as const
export type QuotaEvent = (typeof QUOTA_EVENTS)[number]

/** Events about a schedule. `name` is that of its lease, `token` its version, and `settings` shows what changed. */
const SCHEDULE_EVENTS = [
  'scheduleSet',
  'scheduleDeleted',
  'schedulePaused',
  'scheduleResumed',
  'scheduleTriggered',
  'scheduleSkipped',
] as const
export type ScheduleEvent = (typeof SCHEDULE_EVENTS)[number]

export const EVENT_TYPES = [
  ...LEASE_EVENTS,
  ...QUOTA_EVENTS,
  ...POOL_EVENTS,
  ...ACCESS_EVENTS,
  ...SCHEDULE_EVENTS,
] as const
/** What happened in a history event. */
export type EventType = (typeof EVENT_TYPES)[number]

/** The names by which a filter selects several types. */
export const EVENT_GROUPS = {
  lease: LEASE_EVENTS,
  quota: QUOTA_EVENTS,
  pool: POOL_EVENTS,
  access: ACCESS_EVENTS,
  schedule: SCHEDULE_EVENTS,
} as const

/** Parses a comma-separated list of event types and groups. Throws ProtocolError INVALID_ARGUMENT. */
export function parseEventTypes(list: string, field: string): ReadonlySet<EventType> {
  const typesOf = (word: string): readonly EventType[] => {
    if (Object.hasOwn(EVENT_GROUPS, word)) return EVENT_GROUPS[word as keyof typeof EVENT_GROUPS]
    if (EVENT_TYPES.includes(word as EventType)) return [word as EventType]
    throw invalidValue(field, `an event type, such as expired, or one of ${Object.keys(EVENT_GROUPS).join(', ')}`, word)
  }
  return new Set(list.split(',').flatMap((word) => typesOf(word.trim())))
}

export const EVENT_CAUSES = [
  'acquire',
  'claim',
  'release',
  'transfer',
  'revoke',
  'queue',
  'ttl',
  'unclaimed',
  'gave-up',
  'quota',
  'pool',
  'access',
  'schedule',
] as const
/** What triggered a history event. */
export type EventCause = (typeof EVENT_CAUSES)[number]

/** What a `quotaSet` event changed about one key, or what a `quotaDeleted` event did with the records of all keys. */
export type QuotaChange =
  | {
      readonly kind: 'reset' | 'grant'
      /** For each period, the tokens that a reset moved to `cleared`, or that a grant added (or if negative, took back). */
      readonly tokens: { readonly [Per in Period]?: number }
    }
  | {
      readonly kind: 'plan'
      /** The plan that was assigned before, or null. */
      readonly from: string | null
      /** The plan that is assigned now, or null. */
      readonly to: string | null
    }
  | {
      readonly kind: 'anchor'
      /** The day on which the key's months started before, or null if it had no anchor. */
      readonly from: number | null
      /** The day on which they start now, or null. */
      readonly to: number | null
      /** Marks a subscription, which also started a new month. Its anchor may stay the same. */
      readonly subscribed?: true
    }
  | {
      readonly kind: 'erased' | 'kept'
      /** The number of keys that had usage. */
      readonly usage: number
      /** The number of keys that had an assigned plan. */
      readonly plans: number
      /** The number of keys that had an anchor. */
      readonly anchors: number
    }

/** A key's plan will change at the Unix time `atMs`. If `to` equals `from`, its pending plan was removed. */
export interface PendingPlanChange {
  /** The plan before the change, or null for the quota's own limits. */
  readonly from: string | null
  /** The plan after the change, or null. */
  readonly to: string | null
  /** The Unix time in milliseconds of the change. */
  readonly atMs: number
}

/** What an event changed in a quota, a pool or a schedule. A creation lists the settings that are not defaults. */
export interface ChangedSettings {
  /** At most 20, with at most 1,024 bytes of text in all. */
  readonly changes: readonly SettingChange[]
  /** The number of further changes, which were not recorded. */
  readonly omitted: number
}

/** How the last run or round under a grant ended. */
export interface RunOutcome {
  /** Whether the work succeeded. */
  readonly result: 'succeeded' | 'failed'
  /** If it failed, the class and code of the error, never its message. */
  readonly error?: string
}

/** One entry of the cluster's history. */
export interface HistoryEvent {
  /** Position in the history, starting at 1. */
  readonly seq: HistorySeq
  /** What happened. */
  readonly type: EventType
  /** The lease, quota, pool or schedule that changed. For access events, the key's principal or the role. */
  readonly name: string
  /** The lease holder, worker ID, tenant or key ID. Empty for a schedule, and for the spec of a quota or pool. */
  readonly holder: string
  /** The fencing token of the lease or worker. For a quota, a pool or a schedule, its version. */
  readonly token: FencingToken
  /** If a grant ended, the reason reported to its holder; `expired` if an API key expired. Otherwise null. */
  readonly reason: LossReason | null
  /** What triggered it. */
  readonly cause: EventCause
  /** The principal that requested the change. For an automatic change such as expiry, the owner of the grant. */
  readonly principal: string
  /** Unix time in milliseconds. Informational only: order events by `seq`. */
  readonly wallMs: WallMs
  /** Cluster time: the milliseconds for which the cluster has run. */
  readonly clusterMs: ClusterMs
  /** The member that proposed the change. */
  readonly member: string
  /** The leader's term in which it happened. */
  readonly term: Term
  /** How many times the grant had been renewed. */
  readonly renewals: number
  /** Whether the name is neither held nor offered after this event. */
  readonly vacant: boolean
  /** Details of a quota event. The hash does not cover them, so they cannot be verified. */
  readonly change?: QuotaChange
  /** For a change of plan at renewal. The hash does not cover it either. */
  readonly pendingPlan?: PendingPlanChange
  /** Only for readers who may read the quota, the pool or the schedule's lease. The hash does not cover it either. */
  readonly settings?: ChangedSettings
  /** For the end of a job's run, a leader's term or a partition's tenure. The hash does not cover it either. */
  readonly outcome?: RunOutcome
}

/** A history event with its hash and its predecessor's, both SHA-256 in lower-case hex. */
export interface ChainedEvent extends HistoryEvent {
  /** The `hash` of the event before this one. */
  readonly previousHash: string
  /** The hash of this event and of `previousHash`, which chains the history. */
  readonly hash: string
}

/** Whether this is the start or the planned expiry of the grant that a release with `keepMs` leaves behind. */
export const isOfKeptGrant = ({ type, cause }: { readonly type: string; readonly cause?: EventCause }): boolean =>
  cause === 'release' && type !== 'released'
