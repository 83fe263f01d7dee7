/**
 * Explains a tenant's shard: its order of zones, the rendezvous score of each worker dealt to it, and which workers
 * were skipped. The members it reports must always be those of the real deal.
 */
import { type Card, Draws, type PoolMap, type Shard, sharderOf, WORKER, zonesOf } from '@leasehold/protocol'

/** `member`: in the shard. `forgotten`: skipped. `spare`: used only when every member is down. */
type Role = 'member' | 'forgotten' | 'spare'

interface DealtWorker {
  readonly worker: string
  readonly zone: string
  /** The round of the deal, from 1. Each zone contributes one worker per round. */
  readonly round: number
  /** Weighted rendezvous score. Within a zone, the lowest score is dealt first. */
  readonly draw: number
  readonly as: Role
}

interface Explanation extends Pick<Shard, 'short' | 'uneven'> {
  /** In the order in which they contribute workers. */
  readonly zones: readonly { readonly zone: string; readonly draw: number; readonly workers: number }[]
  /** In the order of the deal. */
  readonly deal: readonly DealtWorker[]
}

export function explain(map: Pick<PoolMap, 'workers' | 'spec'>, tenant: string): Explanation {
  const { workers } = map
  const sharder = sharderOf(map)
  const { members, short, uneven } = sharder.shardOf(tenant)
  const scores = scoreAll(workers, ({ id }) => id, tenant)
  const rounds = new Map<string, number>()
  const deal = sharder.dealTo(tenant).map((card): DealtWorker => {
    const worker = workers[card]!
    const round = (rounds.get(worker.zone) ?? 0) + 1
    rounds.set(worker.zone, round)
    const as = roleOf(worker, members.includes(card))
    return { worker: worker.id, zone: worker.zone, round, draw: scores[card]! / worker.weight, as }
  })
  const zones = zonesOf(workers)
  const zoneScores = scoreAll(zones, ({ name }) => name, tenant)
  return {
    short,
    uneven,
    deal,
    zones: zones
      .map(({ name, cards }, at) => ({ zone: name, draw: zoneScores[at]!, workers: cards.length }))
      .sort((a, b) => a.draw - b.draw),
  }
}

const roleOf = ({ state }: Card, isMember: boolean): Role =>
  state === WORKER.forgotten ? 'forgotten' : isMember ? 'member' : 'spare'

/** The tenant's unweighted rendezvous score for each item. */
function scoreAll<T>(items: readonly T[], nameOf: (item: T) => string, tenant: string): readonly number[] {
  const draws = new Draws(items.map(nameOf), '')
  draws.seat(tenant)
  return items.map((_, at) => draws.of(at))
}
