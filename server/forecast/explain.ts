/**
 * Why a tenant has the workers that it has: its order of the zones, what it drew for each worker that was dealt to it, and who of them was
 * passed over. Must never tell another story than the deal: whoever is a member here is one there.
 */
import { type Card, Draws, deckOf, type PoolMap, type Shard, WORKER, zonesOf } from '@leasehold/protocol'

/** `member`: of the shard. `forgotten`: passed over. `spare`: for when every member is down. */
export type Role = 'member' | 'forgotten' | 'spare'

export interface Dealt {
  readonly worker: string
  readonly zone: string
  /** The round of the deal, from 1: each zone has one turn in it. */
  readonly round: number
  /** Among the workers of its zone the least comes first. */
  readonly draw: number
  readonly as: Role
}

export interface Explanation extends Pick<Shard, 'short' | 'uneven'> {
  /** In the order of their turns. */
  readonly zones: readonly { readonly zone: string; readonly draw: number; readonly workers: number }[]
  /** In the order of the deal. */
  readonly deal: readonly Dealt[]
}

export function explain(map: Pick<PoolMap, 'workers' | 'spec'>, tenant: string): Explanation {
  const { workers } = map
  const deck = deckOf(map)
  const { members, short, uneven } = deck.shardOf(tenant)
  const drawn = drawsOf(
    workers.map(({ id }) => id),
    tenant,
  )
  const rounds = new Map<string, number>()
  const deal = deck.dealTo(tenant).map((card): Dealt => {
    const worker = workers[card]!
    const round = (rounds.get(worker.zone) ?? 0) + 1
    rounds.set(worker.zone, round)
    const as = roleOf(worker, members.includes(card))
    return { worker: worker.id, zone: worker.zone, round, draw: drawn[card]! / worker.weight, as }
  })
  const zones = zonesOf(workers)
  const turns = drawsOf(
    zones.map(({ name }) => name),
    tenant,
  )
  return {
    short,
    uneven,
    deal,
    zones: zones
      .map(({ name, cards }, at) => ({ zone: name, draw: turns[at]!, workers: cards.length }))
      .sort((a, b) => a.draw - b.draw),
  }
}

const roleOf = ({ state }: Card, isMember: boolean): Role =>
  state === WORKER.forgotten ? 'forgotten' : isMember ? 'member' : 'spare'

function drawsOf(names: readonly string[], tenant: string): readonly number[] {
  const draws = new Draws(names, '')
  draws.seat(tenant)
  return names.map((_, at) => draws.of(at))
}
