/**
 * Forecasts how a pool's tenants are affected if workers are lost or added, or the shard size changes. Shards are
 * computed from the worker table, as clients do it, so no server is needed.
 */
import { type Card, type PoolSpec, Sharder, WORKER, zonesOf } from '@leasehold/protocol'
import { choose, expectedLoss, expectedOverlap } from './overlap.js'
import { countMoved, ShardStats } from './shard-stats.js'
import { addWorkers } from './synthetic.js'

/** One row of a distribution: the fraction with this many workers, as sampled and as computed (null: no formula). */
export interface Row {
  readonly workers: number
  readonly sample: number
  readonly formula: number | null
}

export interface Forecast {
  readonly workers: number
  readonly zones: number
  readonly shardSize: number
  /** Number of tenants sampled. In an isolated pool, the number that could be placed. */
  readonly tenants: number
  /** Tenants per worker. */
  readonly load: { readonly least: number; readonly mean: number; readonly most: number }
  /** Distribution of pairs of tenants by the number of workers they share. */
  readonly overlap: readonly Row[]
  /** IDs of the lost workers. */
  readonly lost: readonly string[]
  /** Distribution of tenants by the number of workers they lose. */
  readonly loss: readonly Row[]
}

export interface StatelessForecast extends Forecast {
  /** Distribution of tenants by the number of their workers that are reassigned. */
  readonly moved: readonly Row[]
}

export interface IsolatedForecast extends Forecast {
  readonly overlapMax: number
  /** True if the last tenant could not be placed. */
  readonly full: boolean
  /** Theoretical upper bound on the number of tenants, for any placement algorithm. */
  readonly tenantsMax: number
}

type Cards = readonly Card[]

export interface PoolChange {
  /** IDs of the workers that are lost. */
  readonly lost: ReadonlySet<string>
  /** Number of workers that join. */
  readonly added: number
  /** The shard size after the change. */
  readonly shardSize: number
}

/** Builds a forecast one tenant at a time, so that the caller can yield to the event loop in between. */
export interface Forecaster {
  /** Returns false if the pool is full. */
  add(tenant: string): boolean
  readonly forecast: StatelessForecast | IsolatedForecast
}

/** Forecaster for a pool of the stateless class. */
export class StatelessForecaster implements Forecaster {
  readonly #cards: Cards
  readonly #cardsAfter: Cards
  readonly #sharderBefore: Sharder
  readonly #sharderAfter: Sharder
  readonly #stats: ShardStats
  readonly #shardSize: number
  readonly #lost: ReadonlySet<string>
  readonly #moved: number[]

  constructor(cards: Cards, spec: Pick<PoolSpec, 'shardSize' | 'replacementsMax'>, change: PoolChange) {
    const { shardSize, replacementsMax } = spec
    const survivors = cards.filter(({ id }) => !change.lost.has(id))
    this.#cards = cards
    this.#cardsAfter = addWorkers(survivors, change.added)
    this.#sharderBefore = new Sharder(cards, shardSize, replacementsMax)
    this.#sharderAfter = new Sharder(this.#cardsAfter, change.shardSize, replacementsMax)
    this.#shardSize = shardSize
    this.#lost = change.lost
    this.#stats = new ShardStats(cards.length, shardSize, this.#isLost)
    this.#moved = new Array<number>(Math.max(shardSize, change.shardSize) + 1).fill(0)
  }

  add(tenant: string): boolean {
    const { members } = this.#sharderBefore.shardOf(tenant)
    this.#stats.add(members)
    const ids = members.map((card) => this.#cards[card]!.id)
    const idsAfter = this.#sharderAfter.shardOf(tenant).members.map((card) => this.#cardsAfter[card]!.id)
    this.#moved[countMoved(ids, idsAfter)]!++
    return true
  }

  get forecast(): StatelessForecast {
    return {
      ...summarize(this.#cards, this.#shardSize, this.#lost, this.#stats),
      overlap: overlapRows(this.#stats, this.#cards, this.#shardSize),
      loss: lossRows(this.#stats, this.#cards, this.#shardSize, this.#isLost),
      moved: toRows(this.#moved, null),
    }
  }

  readonly #isLost = (card: number): boolean => this.#lost.has(this.#cards[card]!.id)
}

/** Forecaster for a pool of the isolated class. */
export class IsolatedForecaster implements Forecaster {
  readonly #cards: Cards
  readonly #spec: Pick<PoolSpec, 'shardSize' | 'overlapMax'>
  readonly #lost: ReadonlySet<string>
  readonly #assign: (tenant: string) => readonly number[] | null
  readonly #stats: ShardStats
  #full = false

  /** `assign` places a tenant and returns the indexes of its workers, or null if the pool is full. */
  constructor(
    cards: Cards,
    spec: Pick<PoolSpec, 'shardSize' | 'overlapMax'>,
    lost: ReadonlySet<string>,
    assign: (tenant: string) => readonly number[] | null,
  ) {
    this.#cards = cards
    this.#spec = spec
    this.#lost = lost
    this.#assign = assign
    this.#stats = new ShardStats(cards.length, spec.shardSize, (card) => lost.has(cards[card]!.id))
  }

  add(tenant: string): boolean {
    const members = this.#assign(tenant)
    this.#full = members === null
    if (members !== null) this.#stats.add(members)
    return members !== null
  }

  get forecast(): IsolatedForecast {
    const { shardSize, overlapMax } = this.#spec
    const shared = overlapMax! + 1
    const tenantsMax = Math.floor(choose(this.#cards.length, shared) / choose(shardSize, shared))
    const summary = summarize(this.#cards, shardSize, this.#lost, this.#stats)
    return { ...summary, overlapMax: overlapMax!, full: this.#full, tenantsMax }
  }
}

function summarize(cards: Cards, shardSize: number, lost: ReadonlySet<string>, stats: ShardStats): Forecast {
  const { tenants, loads } = stats
  const mean = loads.reduce((sum, load) => sum + load, 0) / Math.max(1, cards.length)
  return {
    workers: cards.length,
    zones: zonesOf(cards).length,
    shardSize,
    tenants,
    load: { least: Math.min(...loads), mean: Math.round(mean), most: Math.max(...loads) },
    overlap: toRows(stats.shared, null),
    lost: [...lost],
    loss: toRows(stats.lost, null),
  }
}

/** The workers of each zone, without forgotten ones, which are in no shard. */
const activeZones = (cards: Cards): readonly (readonly number[])[] =>
  zonesOf(cards).map((zone) => [...zone.cards].filter((card) => cards[card]!.state !== WORKER.forgotten))

export function overlapRows({ shared }: ShardStats, cards: Cards, shardSize: number): readonly Row[] {
  const sizes = activeZones(cards).map(({ length }) => length)
  return toRows(shared, expectedOverlap(sizes, shardSize))
}

export function lossRows(
  { lost }: ShardStats,
  cards: Cards,
  shardSize: number,
  isLost: (card: number) => boolean,
): readonly Row[] {
  const zones = activeZones(cards)
  const sizes = zones.map(({ length }) => length)
  const gone = zones.map((zone) => zone.filter(isLost).length)
  return toRows(lost, expectedLoss(sizes, gone, shardSize))
}

/** Converts counts to fractions of their total. */
export function toRows(counts: readonly number[], formula: readonly number[] | null): readonly Row[] {
  const all = counts.reduce((sum, count) => sum + count, 0)
  return counts.map((count, workers) => ({
    workers,
    sample: all === 0 ? 0 : count / all,
    formula: formula === null ? null : (formula[workers] ?? 0),
  }))
}
