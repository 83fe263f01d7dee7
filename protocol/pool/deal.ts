/**
 * The deal: which workers a tenant gets, as a pure function of the map and the tenant, so that server and client agree without asking.
 *
 * A tenant has an order of the zones, and in each zone an order of its workers: rendezvous hashing (Thaler and Ravishankar, 1998), where the
 * worker with the least draw comes first, and a draw is exponential with the worker's weight as its rate. Workers are dealt as cards are: one from each
 * zone in turn, and a zone that is used up is passed over. So one worker that comes, goes or weighs something else changes one member of
 * a shard at most, zones differ by one at most while they last, and the shard for k stands within that for k + 1.
 *
 * The shard is the first k that are not forgotten, among the first k + replacementsMax of the deal. Whatever a tenant does to its
 * workers, it never gets beyond those.
 */
import { Draws } from './rendezvous-hash.js'
import { type PoolMap, type PoolWorker, WORKER } from './spec.js'

/** Members are indexes into the workers of the map. */
export interface Shard {
  /** In the order of the deal. */
  readonly members: readonly number[]
  /** Who follows them, of the first k + replacementsMax: to be used where every member is down. */
  readonly spares: readonly number[]
  /** There are fewer workers than the shard should have. */
  readonly short: boolean
  /** A zone had too few workers to take its turn. */
  readonly uneven: boolean
}

/** What deals need of a worker. */
export type Card = Pick<PoolWorker, 'id' | 'zone' | 'weight' | 'state'>

export interface Zone {
  readonly name: string
  /** Indexes of its workers. */
  readonly cards: Int32Array
}

/** Deals of one map. Made once for each of its versions: what does not depend on the tenant is computed here. */
export class Deck {
  readonly #cards: readonly Card[]
  readonly #size: number
  readonly #zones: readonly Zone[]
  readonly #workerDraws: Draws
  readonly #zoneDraws: Draws
  // Reused from deal to deal.
  readonly #draws: Float64Array
  readonly #hands: readonly Int32Array[]
  readonly #turns: Int32Array
  readonly #dealt: Int32Array

  /** `layer` gives a draw of its own: shards of other layers say nothing about it. */
  constructor(cards: readonly Card[], shardSize: number, replacementsMax: number, layer = '') {
    this.#cards = cards
    this.#size = shardSize
    this.#zones = zonesOf(cards)
    this.#workerDraws = new Draws(
      cards.map(({ id }) => id),
      layer,
    )
    this.#zoneDraws = new Draws(
      this.#zones.map(({ name }) => name),
      layer,
    )
    const hand = shardSize + replacementsMax
    this.#draws = new Float64Array(cards.length)
    this.#hands = this.#zones.map(({ cards: { length } }) => new Int32Array(Math.min(hand, length)))
    this.#turns = new Int32Array(this.#zones.length)
    this.#dealt = new Int32Array(Math.min(hand, cards.length))
  }

  shardOf(tenant: string): Shard {
    this.#deal(tenant)
    const members: number[] = []
    const spares: number[] = []
    for (const card of this.#dealt) {
      if (this.#cards[card]!.state === WORKER.forgotten) continue
      if (members.length < this.#size) members.push(card)
      else spares.push(card)
    }
    return { members, spares, short: members.length < this.#size, uneven: this.#uneven(members) }
  }

  /** Whom the shard is chosen from, in the order of the deal, whatever their state: for those who want to know why. */
  dealTo(tenant: string): readonly number[] {
    this.#deal(tenant)
    return [...this.#dealt]
  }

  /** The first shardSize + replacementsMax workers, or all, whatever their state. */
  #deal(tenant: string): void {
    this.#workerDraws.seat(tenant)
    this.#zoneDraws.seat(tenant)
    this.#zoneDraws.order(this.#turns)
    for (let zone = 0; zone < this.#zones.length; zone++) this.#fillHand(zone)
    let count = 0
    for (let round = 0; count < this.#dealt.length; round++) {
      for (let turn = 0; turn < this.#turns.length && count < this.#dealt.length; turn++) {
        const hand = this.#hands[this.#turns[turn]!]!
        if (round < hand.length) this.#dealt[count++] = hand[round]!
      }
    }
  }

  /** The zone's first workers in this tenant's order. Equal draws: in the order of the map. */
  #fillHand(zone: number): void {
    const { cards } = this.#zones[zone]!
    const hand = this.#hands[zone]!
    const draws = this.#draws
    let held = 0
    for (let i = 0; i < cards.length; i++) {
      const card = cards[i]!
      const draw = this.#workerDraws.of(card) / this.#cards[card]!.weight
      draws[card] = draw
      let at = held
      if (held === hand.length) {
        if (draws[hand[held - 1]!]! <= draw) continue
        at--
      } else held++
      for (; at > 0 && draws[hand[at - 1]!]! > draw; at--) hand[at] = hand[at - 1]!
      hand[at] = card
    }
  }

  /** Whether its zones differ by more than one: some of them were used up. */
  #uneven(members: readonly number[]): boolean {
    if (this.#zones.length < 2 || members.length < 2) return false
    const counts = new Map<string, number>(this.#zones.map(({ name }) => [name, 0]))
    for (const member of members) {
      const { zone } = this.#cards[member]!
      counts.set(zone, counts.get(zone)! + 1)
    }
    return Math.max(...counts.values()) - Math.min(...counts.values()) > 1
  }
}

/**
 * The workers that a tenant's requests go to: the members of its shard or, if all of them are down, the spares that are up.
 * Spares are not used if the tenant would then reach more than half of the `serving` workers (those that are not forgotten).
 */
export function targetsOf(
  { members, spares }: Shard,
  cards: readonly Card[],
  reach: number,
  serving: number,
): readonly number[] {
  const isUp = (at: number): boolean => cards[at]!.state === WORKER.up
  if (members.some(isUp) || 2 * reach > serving) return members
  const others = spares.filter(isUp)
  return others.length > 0 ? others : members
}

/** Of the map as it stands. */
export const deckOf = ({ workers, spec }: Pick<PoolMap, 'workers' | 'spec'>, layer = ''): Deck =>
  new Deck(workers, spec.shardSize, spec.replacementsMax, layer)

/** In the order of their names. */
export function zonesOf(cards: readonly Card[]): Zone[] {
  const zones = new Map<string, number[]>()
  for (const [i, { zone }] of cards.entries()) {
    const there = zones.get(zone)
    if (there === undefined) zones.set(zone, [i])
    else there.push(i)
  }
  return [...zones]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([name, indexes]) => ({ name, cards: Int32Array.from(indexes) }))
}
