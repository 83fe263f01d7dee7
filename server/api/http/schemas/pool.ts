/** Schemas for pools, workers and shards. Rules that span several fields are checked by `checkPoolSpec`. */
import { type CrashCause, LIMITS, POOL_DEFAULTS, POOL_OPS, WORKER_OPS } from '@leasehold/protocol'
import * as Type from 'typebox'
import type { PoolWarning } from '../../../pool/forecast/index.js'
import {
  ClusterId,
  Enum,
  Exact,
  IfVersion,
  IntegerField,
  Limit,
  Ms,
  Name,
  Named,
  Next,
  Nullable,
  OpenEnum,
  Replayed,
  ResourceName,
  SmallCount,
  Token,
  Ttl,
} from './common.js'
import { omit, requestProperties, responseProperties, schemaOf, updateProperties } from './declared.js'
import { Int32 } from './widths.js'

const Version = Type.Integer({
  minimum: 1,
  description: 'Increases when the settings or the workers in the map change; with lookback, also on state changes',
})
const PoolName = Named('The pool')
const WorkerId = Named("The worker's ID")
const Tenant = schemaOf(POOL_OPS.shardGet.fields.tenant)

type IntegerSetting = Exclude<keyof typeof POOL_DEFAULTS, 'class' | 'overlapMax'>
const Setting = (name: IntegerSetting, minimum: number, maximum: number, description: string) =>
  IntegerField(minimum, maximum, POOL_DEFAULTS[name], description)

const spec = {
  shardSize: Setting('shardSize', 1, LIMITS.shardSizeMax, 'Workers per tenant. An isolated pool allows at most 8'),
  class: Type.Union([Type.Literal('stateless'), Type.Literal('isolated')], {
    default: POOL_DEFAULTS.class,
    description: 'stateless: shards are computed from the map; isolated: the cluster assigns and stores them',
  }),
  overlapMax: Nullable(
    Type.Integer({
      minimum: 0,
      maximum: LIMITS.isolatedShardMax - 1,
      description:
        'Isolated pools only: the most workers that two tenants may share. It must be less than shardSize. ' +
        'Default: half of shardSize, rounded down',
    }),
  ),
  workersMax: Setting('workersMax', 1, LIMITS.poolWorkersMax, 'Maximum number of workers in the map'),
  lookbackMs: Setting('lookbackMs', 0, LIMITS.lookbackMsMax, 'How far back a lookback query finds earlier shards'),
  forgetMs: Setting('forgetMs', 0, LIMITS.poolPaceMsMax, 'How long a worker may be down before it is replaced'),
  settleMs: Setting('settleMs', 0, LIMITS.poolPaceMsMax, 'Workers that join within this window enter the map together'),
  replacementsMax: Setting('replacementsMax', 0, LIMITS.shardSizeMax, 'Maximum workers replaced per shard per hour'),
  workerBytesMax: Setting('workerBytesMax', 1, LIMITS.nameBytesMax, 'Maximum length of a worker ID'),
  metaBytesMax: Setting('metaBytesMax', 0, LIMITS.workerMetaBytesMax, "Maximum length of a worker's meta"),
  sizedTenantsMax: Setting(
    'sizedTenantsMax',
    0,
    LIMITS.sizedTenantsMax,
    'Stateless pools only: how many tenants may have a stored shard size',
  ),
}

export const PoolBody = Exact(Type.Partial(Type.Object(spec)).properties)
export const PoolUpdateBody = Exact({ ...updateProperties(spec), ifVersion: IfVersion })

export const PoolSetResponse = Type.Object({ name: PoolName, version: Version, ...spec, replayed: Replayed })
export const PoolDeleted = Type.Object({ deleted: Type.Literal(true), version: Version, replayed: Replayed })

const summary = {
  name: PoolName,
  epoch: Type.Integer({ minimum: 1, description: 'Increases if the pool is deleted and created again' }),
  version: Version,
  ...spec,
  workers: Type.Object({
    up: SmallCount('Workers that are in the map and checking in'),
    down: SmallCount('Workers that missed their check-in but are still in their shards'),
    waiting: SmallCount('Workers that have joined and enter the map when the settle window ends and it has room'),
    forgotten: SmallCount('Tombstones of workers that crashed or were removed within the last hour'),
  }),
  frozen: Type.Boolean({ description: 'True if so many workers are down that replacement has stopped' }),
  tenants: Nullable(SmallCount('Tenants with an assigned shard; null in a stateless pool')),
  cordoned: SmallCount('Cordoned workers; each is also counted under its state'),
  sizedTenants: SmallCount('Tenants with a stored shard size'),
  largestShardSize: SmallCount('The largest of shardSize and the stored shard sizes'),
  crashes: Type.Integer({ minimum: 0, description: 'Crashes of workers since the pool was created' }),
  crashLoop: Type.Boolean({ description: 'True if workers keep crashing after they were restarted' }),
}
const CrashedWorker = Type.Object({
  id: WorkerId,
  crashes: Type.Integer({ minimum: 1, description: 'Its crashes since it last went an hour without one' }),
  agoMs: Ms('Time since its last crash'),
  cause: OpenEnum<CrashCause>(
    'Of its last crash. expired: it missed its check-in; takeover: a new process took its ID; reported: its work failed',
  ),
})
const Warning = Type.Object({
  kind: OpenEnum<PoolWarning['kind']>(
    'short: too few workers; crowded: a small zone is overloaded; vacant: shards have gaps; frozen: see frozen; ' +
      'full: new workers wait for room in the map; disposed: exits without leave() may have left tenants no worker; ' +
      'crashing: see crashLoop',
  ),
  detail: Type.String({ description: 'Explanation for humans' }),
})
export const Pool = Type.Object({
  ...summary,
  crashedWorkers: Type.Array(CrashedWorker, {
    description: 'Up to 10 workers that crashed within the last hour, the most often first',
  }),
  warnings: Type.Array(Warning, { description: 'Problems that an operator should fix' }),
})
export const PoolSummary = Type.Object(summary)

const State = Enum(
  ['waiting', 'up', 'down', 'forgotten'],
  'waiting: not in the map yet; down: missed its check-in; forgotten: no longer in any shard',
)
const { zone: Zone, weight: Weight, meta: Meta } = responseProperties(WORKER_OPS.workerJoin.fields)
const Cordoned = Type.Boolean({ description: 'True if an operator has stopped new requests to the worker' })
const Flag = (description: string) =>
  Type.Optional(Type.Union([Type.Literal('true'), Type.Literal('false')], { description }))
const Size = (description: string) => Type.Integer({ minimum: 1, maximum: LIMITS.shardSizeMax, description })
const StoredSizes = Type.Array(Type.Object({ tenant: Tenant, size: Size("The tenant's own shard size") }), {
  description: 'Stored shard sizes',
})
const UntilMs = Ms('Cluster time at which this ended')
const Peak = (description: string) => Type.Object({ value: SmallCount(description), untilMs: UntilMs })
const History = Type.Object(
  {
    shardSize: Peak('An earlier, larger shardSize; 0 if there was none'),
    spares: Peak('The replacementsMax while a worker was down or forgotten; 0 if none was'),
    departures: Type.Array(Type.Object({ id: WorkerId, zone: Zone, weight: Weight, untilMs: UntilMs }), {
      description: 'Workers that left, were replaced or changed zone, with their largest weight',
    }),
    sizes: Type.Array(Type.Object({ tenant: Tenant, ...Peak('An earlier, larger size of the tenant').properties })),
  },
  { description: 'What lookback needs from earlier maps' },
)

export const PoolMapResponse = Type.Object({
  name: PoolName,
  epoch: summary.epoch,
  version: Version,
  clusterId: ClusterId,
  clusterMs: Ms('Cluster time at which the worker states were read. The ETag covers every other field'),
  workers: Type.Array(
    Type.Object({
      id: WorkerId,
      zone: Zone,
      weight: Weight,
      state: State,
      place: Nullable(SmallCount('In an isolated pool, the place by which shards refer to the worker; otherwise null')),
      sinceMs: Ms('Cluster time since which the worker has been in the map with this weight'),
      weightBefore: SmallCount('The weight before sinceMs; 0 if the worker was not in the map'),
      meta: Nullable(Meta),
      cordoned: Cordoned,
    }),
    { description: 'Sorted by ID, including forgotten ones. A cordoned worker is never up here' },
  ),
  sizes: StoredSizes,
  policy: Type.Object(spec),
  history: History,
})

export const WorkerParams = Type.Object({ name: ResourceName, worker: WorkerId })
export const WorkerBody = Exact({
  ...requestProperties(omit(WORKER_OPS.workerJoin.fields, 'name', 'worker', 'supersedes')),
  token: Type.Optional(Type.Integer({ ...Token, description: 'Fencing token, to check in; omit it to join' })),
})
export const WorkerResponse = Type.Object({
  pool: PoolName,
  worker: WorkerId,
  token: Token,
  ttlMs: Ttl,
  remainingMs: Int32(Ms('Time left to check in; count it from the moment you sent the request')),
  replayed: Replayed,
})
export const LeaveQuery = Exact({
  token: Type.Optional({ ...Token, description: "The worker's fencing token" }),
  keepPlace: Flag('For a restart: the worker is down, and keeps its tenants for forgetMs. It needs `token`'),
  crashed: Flag(
    "The worker's work has failed. This counts as a crash, and the worker becomes a tombstone at once. It " +
      'needs `token`',
  ),
})
export const WorkerCordoned = Type.Object({ pool: PoolName, worker: WorkerId, cordoned: Cordoned })
export const WorkerLeft = Type.Object({ left: Type.Literal(true) })
export const Workers = Type.Object({
  workers: Type.Array(
    Type.Object({
      id: WorkerId,
      zone: Zone,
      weight: Weight,
      state: State,
      token: Token,
      principal: Type.String({ description: 'The principal that last joined under this ID' }),
      ttlMs: Ttl,
      remainingMs: Int32(Ms('Time left to check in; 0 if the worker left or missed its check-in')),
      meta: Nullable(Meta),
      cordoned: Cordoned,
    }),
  ),
})

export const ShardParams = Type.Object({ name: ResourceName, tenant: Tenant })
export const ShardQuery = Exact({
  lookback: Flag("Return every worker that the tenant's requests could have gone to within lookbackMs"),
  size: Type.Optional(Size("Number of workers. Default: the tenant's stored size, or else shardSize")),
  layer: Type.Optional(Type.String({ description: 'Name of an independent set of shards' })),
})
export const SizeBody = Exact({ size: Size("The tenant's own shard size") })
export const SizeResponse = Type.Object({ pool: PoolName, tenant: Tenant, size: Nullable(Size('Null once removed')) })
export const Sizes = Type.Object({ sizes: StoredSizes })
const Flags = Type.Array(Type.Union([Type.Literal('short'), Type.Literal('uneven'), Type.Literal('vacant')]), {
  description: 'short: fewer workers than shardSize; uneven: a zone had too few; vacant: a place has no worker',
})
const shard = {
  tenant: Tenant,
  workers: Type.Array(Name, { description: 'Worker IDs' }),
  version: Version,
  flags: Flags,
}
export const AssignedShard = Type.Object(shard)
export const Shard = Type.Object({
  ...shard,
  down: Type.Array(Name, {
    description: 'The workers that missed their check-in, are cordoned or, with lookback, have left',
  }),
  cordoned: Type.Array(Name, { description: 'The workers that must get no new requests' }),
  meta: Type.Array(Nullable(Meta), { description: "Each worker's meta, in the order of workers" }),
})
export const ShardFreed = Type.Object(responseProperties(POOL_OPS.shardFree.reply.fields))
export const ShardsQuery = Exact({
  after: Type.Optional({ ...Tenant, description: 'Continue after this tenant' }),
  limit: Limit,
})
export const Shards = Type.Object({ shards: Type.Array(AssignedShard), next: Next })

const Score = Type.Number({ minimum: 0, description: 'Rendezvous hash score for this tenant; the lowest comes first' })
export const ExplainResponse = Type.Object({
  ...shard,
  zones: Type.Array(Type.Object({ zone: Zone, draw: Score, workers: SmallCount('Workers in this zone') }), {
    description: 'Zones in the order in which they supply workers',
  }),
  deal: Type.Array(
    Type.Object({
      worker: WorkerId,
      zone: Zone,
      round: Int32(Type.Integer({ minimum: 1, description: 'In each round, every zone supplies one worker' })),
      draw: Score,
      as: Enum(
        ['member', 'forgotten', 'spare'],
        'member: in the shard; forgotten: skipped because it left or was replaced; spare: used if the shard is down, or a member is forgotten',
      ),
    }),
    { description: 'Workers in the order of selection. No other current worker can enter this shard within an hour' },
  ),
})

export const ExplainQuery = Exact({ tenant: Tenant })

export const AFFECTED_MAX = 100
export const SAMPLE = { default: 2_000, max: 10_000 } as const
export const BlastRadiusQuery = Exact({
  workers: Type.Optional(Type.String({ description: 'Include these workers, with commas between their IDs' })),
  zone: Type.Optional({ ...Zone, description: 'Include every worker of this zone' }),
  tenant: Type.Optional(
    Type.String({
      ...Tenant,
      description: 'Include every worker that this tenant can crash: its shard and its spares',
    }),
  ),
  down: Flag('Include every worker that is down'),
  sample: Type.Optional(IntegerField(1, SAMPLE.max, SAMPLE.default, 'Number of tenants to sample')),
  offset: Type.Optional(IntegerField(0, SAMPLE.max, 0, 'Number of affected tenants to skip, for a further page')),
})
const Share = (description: string) => Type.Number({ minimum: 0, maximum: 1, description })
export const BlastRadiusResponse = Type.Object({
  version: Version,
  lost: Type.Array(Name, { description: 'The workers assumed lost' }),
  tenants: Type.Object({
    sample: SmallCount('Tenants sampled: synthetic ones in a stateless pool, real ones in an isolated pool'),
    none: SmallCount('Sampled tenants that lose no worker'),
    one: SmallCount('Sampled tenants that lose one of several workers'),
    some: SmallCount('Sampled tenants that lose more than one worker, but not all'),
    all: SmallCount('Sampled tenants that lose all their workers'),
  }),
  affected: Nullable(
    Type.Array(Type.Object({ tenant: Tenant, lost: SmallCount('Workers lost'), left: SmallCount('Workers left') }), {
      description: `Up to ${AFFECTED_MAX} sampled tenants that lose a worker, fewest left first, from offset on; null in a stateless pool`,
    }),
  ),
  loss: Type.Array(
    Type.Object({
      workers: SmallCount('Number of workers lost'),
      sample: Share('Fraction of the sampled tenants'),
      formula: Nullable(Share('Expected fraction of all tenants, assuming equal weights; null in an isolated pool')),
    }),
    { description: 'Distribution of the number of workers that a tenant loses' },
  ),
  overlap: Type.Array(
    Type.Object({
      workers: SmallCount('Number of shared workers'),
      sample: Share('Fraction of the sampled pairs of tenants'),
      formula: Nullable(Share('Expected fraction of all pairs, assuming equal weights; null in an isolated pool')),
    }),
    { description: 'Distribution of the number of workers that two tenants share' },
  ),
})
