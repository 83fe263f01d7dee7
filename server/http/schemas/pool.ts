/** Pools over HTTP as schemas. What no field says alone (a shard larger than the pool, an overlap without a class) is judged elsewhere. */
import { LIMITS, POOL_DEFAULTS } from '@leasehold/protocol'
import { Type } from './builder.js'
import { Exact, Limit, Ms, Name, Nullable, Token } from './common.js'

const Version = Type.Integer({
  minimum: 1,
  description: 'Of the pool and its table of workers. Changes of state raise it only in pools with a lookback',
})
const Count = (description: string) => Type.Integer({ minimum: 0, description })
const Tenant = Type.String({ description: `1 to ${LIMITS.tenantBytesMax} bytes of any text` })

const IntegerField = (minimum: number, maximum: number, initial: number, description: string) =>
  Type.Integer({ minimum, maximum, default: initial, description })

const spec = {
  shardSize: IntegerField(1, LIMITS.shardSizeMax, POOL_DEFAULTS.shardSize, 'Workers of one tenant'),
  class: Type.Union([Type.Literal('stateless'), Type.Literal('isolated')], {
    default: POOL_DEFAULTS.class,
    description: 'Shards are computed from the map, or kept by the cluster',
  }),
  overlapMax: Nullable(
    Type.Integer({
      minimum: 0,
      maximum: LIMITS.isolatedShardMax - 1,
      description:
        'Of the isolated class: so many workers two tenants may share; half of the shard where it is left out',
    }),
  ),
  workersMax: IntegerField(1, LIMITS.poolWorkersMax, POOL_DEFAULTS.workersMax, 'The map has room for so many'),
  lookbackMs: IntegerField(
    0,
    LIMITS.lookbackMsMax,
    POOL_DEFAULTS.lookbackMs,
    'Readers look for older shards so far back',
  ),
  forgetMs: IntegerField(
    0,
    LIMITS.poolPaceMsMax,
    POOL_DEFAULTS.forgetMs,
    'Who does not check in is replaced after so long',
  ),
  settleMs: IntegerField(
    0,
    LIMITS.poolPaceMsMax,
    POOL_DEFAULTS.settleMs,
    'Who joins enters the map with others, once in so long',
  ),
  replacementsMax: IntegerField(0, LIMITS.shardSizeMax, POOL_DEFAULTS.replacementsMax, 'Of one shard, within an hour'),
  workerBytesMax: IntegerField(1, LIMITS.nameBytesMax, POOL_DEFAULTS.workerBytesMax, 'The longest id of a worker'),
}

export const PoolBody = Exact({
  shardSize: Type.Optional(spec.shardSize),
  class: Type.Optional(spec.class),
  overlapMax: Type.Optional(spec.overlapMax),
  workersMax: Type.Optional(spec.workersMax),
  lookbackMs: Type.Optional(spec.lookbackMs),
  forgetMs: Type.Optional(spec.forgetMs),
  settleMs: Type.Optional(spec.settleMs),
  replacementsMax: Type.Optional(spec.replacementsMax),
  workerBytesMax: Type.Optional(spec.workerBytesMax),
})

const Replayed = Type.Boolean({ description: 'An earlier attempt of the same request had this outcome' })
export const PoolSetResponse = Type.Object({ name: Name, version: Version, ...spec, replayed: Replayed })
export const PoolDeleted = Type.Object({ deleted: Type.Literal(true), version: Version, replayed: Type.Boolean() })

const summary = {
  name: Name,
  epoch: Type.Integer({ minimum: 1, description: 'Of this life of the pool: one that is made anew has a higher one' }),
  version: Version,
  ...spec,
  workers: Type.Object({
    up: Count('In the map, and checking in'),
    down: Count('Did not check in; still in their shards'),
    waiting: Count('Have joined, and enter the map with the next settle window'),
    forgotten: Count('Tombstones: crashed or were disposed of within the last hour'),
  }),
  frozen: Type.Boolean({ description: 'So many are down that nobody is replaced' }),
  tenants: Nullable(Count('With a shard of their own; null in the stateless class, where every tenant has one')),
}
const Warning = Type.Object({
  kind: Type.Union(['short', 'crowded', 'vacant', 'frozen'].map((kind) => Type.Literal(kind))),
  detail: Type.String(),
})
export const Pool = Type.Object({
  ...summary,
  warnings: Type.Array(Warning, { description: 'What should be mended, in a sentence each' }),
})
export const Pools = Type.Object({ pools: Type.Array(Type.Object(summary)), next: Nullable(Type.String()) })

const State = Type.Union(['waiting', 'up', 'down', 'forgotten'].map((state) => Type.Literal(state)))
const Zone = Type.String({ description: `A name of at most ${LIMITS.zoneBytesMax} bytes` })
const Weight = Type.Integer({
  minimum: 1,
  maximum: LIMITS.workerWeightMax,
  default: 1,
  description: 'Among the workers of its zone: twice the weight, twice as many tenants',
})
export const WORKER_DEFAULTS = { zone: 'default', weight: 1, ttlMs: 15_000 } as const

export const PoolMapResponse = Type.Object({
  name: Name,
  epoch: summary.epoch,
  version: Version,
  clusterMs: Ms('Cluster time as of which the states are'),
  workers: Type.Array(
    Type.Object({
      id: Name,
      zone: Zone,
      weight: Weight,
      state: State,
      place: Nullable(Count('Of the isolated class: shards name places')),
      sinceMs: Ms('Cluster time since which it is in the map, with this weight'),
    }),
  ),
  policy: Type.Object(spec),
})

export const WorkerParams = Type.Object({ name: Name, worker: Name })
export const WorkerBody = Exact({
  zone: Type.Optional(Zone),
  weight: Type.Optional(Weight),
  ttlMs: Type.Optional(
    Type.Integer({
      minimum: LIMITS.ttlMsMin,
      maximum: LIMITS.ttlMsMax,
      default: WORKER_DEFAULTS.ttlMs,
      description: 'It has to check in within so long',
    }),
  ),
  token: Type.Optional(Type.Integer({ ...Token, description: 'Checks in; without it somebody joins' })),
})
export const WorkerResponse = Type.Object({
  pool: Name,
  worker: Name,
  token: Token,
  ttlMs: Ms('Asked for'),
  remainingMs: Ms('Left when this request was ordered: until then it has to check in'),
  replayed: Replayed,
})
export const LeaveQuery = Exact({ token: Type.Optional(Token) })
export const WorkerLeft = Type.Object({ left: Type.Literal(true) })
export const Workers = Type.Object({
  workers: Type.Array(
    Type.Object({
      id: Name,
      zone: Zone,
      weight: Weight,
      state: State,
      token: Token,
      principal: Type.String({ description: 'Who joined under this id last' }),
      ttlMs: Ms('Asked for'),
      remainingMs: Ms('Until it has to check in; 0 where it left, or did not'),
    }),
  ),
})

export const ShardParams = Type.Object({ name: Name, tenant: Tenant })
export const ShardQuery = Exact({
  lookback: Type.Optional(
    Type.Union([Type.Literal('true'), Type.Literal('false')], {
      description: "Return every worker that the tenant's requests could have gone to within lookbackMs",
    }),
  ),
})
const Flags = Type.Array(Type.Union(['short', 'uneven', 'vacant'].map((flag) => Type.Literal(flag))), {
  description: 'Fewer workers than it should have; a zone had too few; a place without a worker',
})
export const shard = { tenant: Tenant, workers: Type.Array(Name), version: Version, flags: Flags }
export const AssignedShard = Type.Object(shard)
export const Shard = Type.Object({
  ...shard,
  down: Type.Array(Name, { description: 'Those of its workers that did not check in or, with lookback, have left' }),
})
export const ShardFreed = Type.Object({ freed: Type.Boolean({ description: 'Whether there was one' }) })
export const ShardsQuery = Exact({ after: Type.Optional(Tenant), limit: Limit })
export const Shards = Type.Object({ shards: Type.Array(AssignedShard), next: Nullable(Type.String()) })

const Score = Type.Number({ minimum: 0, description: 'The least comes first' })
export const ExplainResponse = Type.Object({
  ...shard,
  zones: Type.Array(Type.Object({ zone: Zone, draw: Score, workers: Count('In this zone') }), {
    description: 'In the order of their turns',
  }),
  deal: Type.Array(
    Type.Object({
      worker: Name,
      zone: Zone,
      round: Type.Integer({ minimum: 1, description: 'Each zone has one turn in a round' }),
      draw: Score,
      as: Type.Union(
        ['member', 'forgotten', 'spare'].map((role) => Type.Literal(role)),
        {
          description: 'In the shard; passed over, since it left or was replaced; for when all members are down',
        },
      ),
    }),
    { description: 'In the order of the deal. Nobody else can get into this shard within an hour' },
  ),
})

export const SAMPLE = { default: 2_000, max: 10_000 } as const
export const BlastRadiusQuery = Exact({
  workers: Type.Optional(Type.String({ description: 'Ids, with commas between them' })),
  zone: Type.Optional(Zone),
  tenant: Type.Optional(Tenant),
  sample: Type.Optional(
    Type.Integer({ minimum: 1, maximum: SAMPLE.max, default: SAMPLE.default, description: 'Tenants to look at' }),
  ),
})
const Share = (description: string) => Type.Number({ minimum: 0, maximum: 1, description })
export const BlastRadiusResponse = Type.Object({
  version: Version,
  lost: Type.Array(Name, { description: 'The workers that are taken for lost' }),
  tenants: Type.Object({
    sample: Count('Looked at: made-up ones in the stateless class, its own in the isolated one'),
    none: Count('Lose nobody'),
    one: Count('Lose one of several workers'),
    some: Count('Lose more, and keep others'),
    all: Count('Lose all of their workers'),
  }),
  loss: Type.Array(
    Type.Object({
      workers: Count('Of their workers'),
      sample: Share('Of the tenants that were looked at'),
      formula: Nullable(Share('Of all tenants, where all workers weigh the same; null in the isolated class')),
    }),
    { description: 'How many tenants lose how many of their workers' },
  ),
  overlap: Type.Array(
    Type.Object({
      workers: Count('In common'),
      sample: Share('Of the pairs of tenants that were looked at'),
      formula: Nullable(Share('Of all pairs, where all workers weigh the same; null in the isolated class')),
    }),
    { description: 'How many workers two tenants share: what one takes with it that brings down its own' },
  ),
})
