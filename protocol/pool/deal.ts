/**
 * Shuffle sharding: computes a tenant's workers as a pure function of the pool map and the tenant, so that servers and
 * clients agree without communicating.
 *
 * Weighted rendezvous hashing (Thaler and Ravishankar, 1998) orders the zones, and the workers within each zone, for
 * each tenant. The lowest score comes first, and a score is exponentially distributed with the worker's weight as its
 * rate. Workers are then dealt like cards: one from each zone in turn, skipping exhausted zones. As a result:
 *
 * - Adding, removing or reweighting one worker changes at most one member of a shard.
 * - The counts per zone differ by at most one, unless a zone is exhausted.
 * - The shard of size k is a prefix of the shard of size k + 1.
 *
 * The shard is the first k workers that are not forgotten among the first k + replacementsMax dealt. A tenant that
 * crashes its workers can never reach beyond those.
 */
import { Draws } from './rendezvous-hash.js'
import { type PoolMap, type PoolWorker, WORKER } from './spec.js'

/** A tenant's shard, as indexes into the map's workers. */
export interface Shard {
  /** The shard's workers, in deal order. */
  readonly members: readonly number[]
  /** The remaining workers among the first k + replacementsMax. Used if every member is down. */
  readonly spares: readonly number[]
  /** The shard has fewer workers than the shard size. */
  readonly short: boolean
  /** A zone had too few workers to take its turn. */
  readonly uneven: boolean
}

/** The fields of a worker that a deal depends on, and those that a lookup returns with it. */
export type Card = Pick<PoolWorker, 'id' | 'zone' | 'weight' | 'state' | 'meta' | 'cordoned'>

export interface Zone {
  readonly name: string
  /** Indexes of its workers. */
  readonly cards: Int32Array
}

/** Computes shards for one version of a pool map. Precomputes everything that does not depend on the tenant. */
export class Sharder {
  readonly #cards: readonly Card[]
  readonly #size: number
  readonly #zones: readonly Zone[]
  readonly #workerHash: Draws
  readonly #zoneHash: Draws
  // Scratch buffers, reused for every deal.
  readonly #scores: Float64Array
  readonly #hands: readonly Int32Array[]
  readonly #zoneOrder: Int32Array
  readonly #dealt: Int32Array

  /** `layer` salts the hash, so that a tenant's shards in different layers are independent. */
  constructor(cards: readonly Card[], shardSize: number, replacementsMax: number, layer = '') {
    this.#cards = cards
    this.#size = shardSize
    this.#zones = zonesOf(cards)
    this.#workerHash = new Draws(
      cards.map(({ id }) => id),
      layer,
    )
    this.#zoneHash = new Draws(
      this.#zones.map(({ name }) => name),
      layer,
    )
    const hand = shardSize + replacementsMax
    this.#scores = new Float64Array(cards.length)
    this.#hands = this.#zones.map(({ cards: { length } }) => new Int32Array(Math.min(hand, length)))
    this.#zoneOrder = new Int32Array(this.#zones.length)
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
    return { members, spares, short: members.length < this.#size, uneven: this.#isUneven(members) }
  }

  /** The candidates for the tenant's shard, in deal order and regardless of state. Used to explain a shard. */
  dealTo(tenant: string): readonly number[] {
    this.#deal(tenant)
    return [...this.#dealt]
  }

  /** Fills #dealt with the first shardSize + replacementsMax workers, regardless of state. */
  #deal(tenant: string): void {
    this.#workerHash.seat(tenant)
    this.#zoneHash.seat(tenant)
    this.#zoneHash.order(this.#zoneOrder)
    for (let zone = 0; zone < this.#zones.length; zone++) this.#fillHand(zone)
    let count = 0
    for (let round = 0; count < this.#dealt.length; round++) {
      for (let turn = 0; turn < this.#zoneOrder.length && count < this.#dealt.length; turn++) {
        const hand = this.#hands[this.#zoneOrder[turn]!]!
        if (round < hand.length) this.#dealt[count++] = hand[round]!
      }
    }
  }

  /** Selects the zone's lowest-scoring workers by insertion sort. Ties keep the map's order. */
  #fillHand(zone: number): void {
    const { cards } = this.#zones[zone]!
    const hand = this.#hands[zone]!
    const scores = this.#scores
    let count = 0
    for (let i = 0; i < cards.length; i++) {
      const card = cards[i]!
      const score = this.#workerHash.of(card) / this.#cards[card]!.weight
      scores[card] = score
      let at = count
      if (count === hand.length) {
        if (scores[hand[count - 1]!]! <= score) continue
        at--
      } else count++
      for (; at > 0 && scores[hand[at - 1]!]! > score; at--) hand[at] = hand[at - 1]!
      hand[at] = card
    }
  }

  /** Whether the counts per zone differ by more than one. */
  #isUneven(members: readonly number[]): boolean {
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
 * The workers that a tenant's requests go to: the members of its shard or, if all are down, the spares that are up.
 * Spares are not used if the tenant would then reach more than half of the `serving` (not forgotten) workers.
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

/** Creates the sharder for a pool map. */
export const sharderOf = ({ workers, spec }: Pick<PoolMap, 'workers' | 'spec'>, layer = ''): Sharder =>
  new Sharder(workers, spec.shardSize, spec.replacementsMax, layer)

/** Groups workers by zone, sorted by zone name. */
export function zonesOf(cards: readonly Card[]): Zone[] {
  const zones = new Map<string, number[]>()
  for (const [i, { zone }] of cards.entries()) {
    const indexes = zones.get(zone)
    if (indexes === undefined) zones.set(zone, [i])
    else indexes.push(i)
  }
  return [...zones]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([name, indexes]) => ({ name, cards: Int32Array.from(indexes) }))
}
