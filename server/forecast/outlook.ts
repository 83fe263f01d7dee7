/**
 * What would happen to the tenants of a pool if some workers were lost, others joined, or shards had another size. Everything is computed from
 * the table of workers, as clients compute their shards: so it can be asked before there is any server.
 */
import { type Card, Deck, type PoolSpec, WORKER, zonesOf } from '@leasehold/protocol'
import { Census, movedBetween } from './census.js'
import { joined } from './fleet.js'
import { choose, expectedLoss, expectedOverlap } from './overlap.js'

/** How many had this number of workers of those who were looked at, and how many would by the formula; null where there is none. */
export interface Row {
  readonly workers: number
  readonly sample: number
  readonly formula: number | null
}

export interface Forecast {
  readonly workers: number
  readonly zones: number
  readonly shardSize: number
  /** Looked at; of the isolated class: that found room. */
  readonly tenants: number
  /** Tenants of a worker. */
  readonly load: { readonly least: number; readonly mean: number; readonly most: number }
  /** Pairs of tenants, by the workers that they share. */
  readonly overlap: readonly Row[]
  /** Ids. */
  readonly lost: readonly string[]
  /** Tenants, by the workers that they lose. */
  readonly loss: readonly Row[]
}

export interface StatelessForecast extends Forecast {
  /** Tenants, by how many of their workers are others afterwards. */
  readonly moved: readonly Row[]
}

export interface IsolatedForecast extends Forecast {
  readonly overlapMax: number
  /** Somebody found no room. */
  readonly full: boolean
  /** However shards are chosen, no more tenants fit than this. */
  readonly tenantsMax: number
}

type Cards = readonly Card[]

export interface Change {
  /** Ids. */
  readonly lost: ReadonlySet<string>
  /** Workers that join. */
  readonly added: number
  /** Of each tenant, afterwards. */
  readonly shardSize: number
}

/** Looks at one tenant after the other: whoever has many of them may rest in between. */
export interface Forecaster {
  /** False where there is no room for this tenant, nor for any other. */
  add(tenant: string): boolean
  readonly forecast: StatelessForecast | IsolatedForecast
}

/** Of a pool of the stateless class. */
export class StatelessForecaster implements Forecaster {
  readonly #cards: Cards
  readonly #after: Cards
  readonly #before: Deck
  readonly #later: Deck
  readonly #census: Census
  readonly #shardSize: number
  readonly #lost: ReadonlySet<string>
  readonly #moved: number[]

  constructor(cards: Cards, spec: Pick<PoolSpec, 'shardSize' | 'replacementsMax'>, change: Change) {
    const { shardSize, replacementsMax } = spec
    const left = cards.filter(({ id }) => !change.lost.has(id))
    this.#cards = cards
    this.#after = joined(left, change.added)
    this.#before = new Deck(cards, shardSize, replacementsMax)
    this.#later = new Deck(this.#after, change.shardSize, replacementsMax)
    this.#shardSize = shardSize
    this.#lost = change.lost
    this.#census = new Census(cards.length, shardSize, this.#isLost)
    this.#moved = new Array<number>(Math.max(shardSize, change.shardSize) + 1).fill(0)
  }

  add(tenant: string): boolean {
    const { members } = this.#before.shardOf(tenant)
    this.#census.add(members)
    const ids = members.map((card) => this.#cards[card]!.id)
    const idsAfter = this.#later.shardOf(tenant).members.map((card) => this.#after[card]!.id)
    this.#moved[movedBetween(ids, idsAfter)]!++
    return true
  }

  get forecast(): StatelessForecast {
    return {
      ...toldOf(this.#cards, this.#shardSize, this.#lost, this.#census),
      overlap: overlapRows(this.#census, this.#cards, this.#shardSize),
      loss: lossRows(this.#census, this.#cards, this.#shardSize, this.#isLost),
      moved: rowsOf(this.#moved, null),
    }
  }

  readonly #isLost = (card: number): boolean => this.#lost.has(this.#cards[card]!.id)
}

/** Of a pool of the isolated class. */
export class IsolatedForecaster implements Forecaster {
  readonly #cards: Cards
  readonly #spec: Pick<PoolSpec, 'shardSize' | 'overlapMax'>
  readonly #lost: ReadonlySet<string>
  readonly #assign: (tenant: string) => readonly number[] | null
  readonly #census: Census
  #full = false

  /** `assign` gives a tenant the indexes of its workers, and null where it finds none that are free. */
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
    this.#census = new Census(cards.length, spec.shardSize, (card) => lost.has(cards[card]!.id))
  }

  add(tenant: string): boolean {
    const members = this.#assign(tenant)
    this.#full = members === null
    if (members !== null) this.#census.add(members)
    return members !== null
  }

  get forecast(): IsolatedForecast {
    const { shardSize, overlapMax } = this.#spec
    const shared = overlapMax! + 1
    const tenantsMax = Math.floor(choose(this.#cards.length, shared) / choose(shardSize, shared))
    const told = toldOf(this.#cards, shardSize, this.#lost, this.#census)
    return { ...told, overlapMax: overlapMax!, full: this.#full, tenantsMax }
  }
}

function toldOf(cards: Cards, shardSize: number, lost: ReadonlySet<string>, census: Census): Forecast {
  const { tenants, loads } = census
  const mean = loads.reduce((sum, load) => sum + load, 0) / Math.max(1, cards.length)
  return {
    workers: cards.length,
    zones: zonesOf(cards).length,
    shardSize,
    tenants,
    load: { least: Math.min(...loads), mean: Math.round(mean), most: Math.max(...loads) },
    overlap: rowsOf(census.shared, null),
    lost: [...lost],
    loss: rowsOf(census.lost, null),
  }
}

/** Who is forgotten is in no shard. */
const zonesIn = (cards: Cards): readonly (readonly number[])[] =>
  zonesOf(cards).map((zone) => [...zone.cards].filter((card) => cards[card]!.state !== WORKER.forgotten))

export function overlapRows({ shared }: Census, cards: Cards, shardSize: number): readonly Row[] {
  const sizes = zonesIn(cards).map(({ length }) => length)
  return rowsOf(shared, expectedOverlap(sizes, shardSize))
}

export function lossRows(
  { lost }: Census,
  cards: Cards,
  shardSize: number,
  isLost: (card: number) => boolean,
): readonly Row[] {
  const zones = zonesIn(cards)
  const sizes = zones.map(({ length }) => length)
  const gone = zones.map((zone) => zone.filter(isLost).length)
  return rowsOf(lost, expectedLoss(sizes, gone, shardSize))
}

/** Counts as shares. */
export function rowsOf(counts: readonly number[], formula: readonly number[] | null): readonly Row[] {
  const all = counts.reduce((sum, count) => sum + count, 0)
  return counts.map((count, workers) => ({
    workers,
    sample: all === 0 ? 0 : count / all,
    formula: formula === null ? null : (formula[workers] ?? 0),
  }))
}
