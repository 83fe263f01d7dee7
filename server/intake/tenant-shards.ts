/**
 * Looks up the workers of a tenant. Isolated shards are read from the state. Stateless shards are dealt here, exactly
 * as every client deals them, from a deck that is cached until the pool changes.
 */
import {
  Deck,
  type PoolMap,
  ProtocolError,
  type ShardFlag,
  type ShardQuery,
  type ShardView,
  shardSizeOf,
} from '@leasehold/protocol'
import type { AppliedState, Replica } from '../replica/index.js'
import { INTAKE_LIMITS } from './limits.js'

interface CachedDeck {
  /** With `version` and `forgotten`, identifies the pool's state: within a version, workers are only ever forgotten. */
  readonly epoch: number
  readonly version: number
  readonly forgotten: number
  readonly map: PoolMap
  /** By shard size. */
  readonly decks: Map<number, Deck>
}

export class TenantShards {
  readonly #replica: Pick<Replica, 'state'>
  readonly #decks = new Map<string, CachedDeck>()

  constructor(replica: Pick<Replica, 'state'>) {
    this.#replica = replica
  }

  /** Throws ProtocolError POOL_NOT_FOUND, or SHARD_NOT_FOUND if a tenant of an isolated pool has no shard. */
  find({ name, tenant }: ShardQuery): ShardView {
    const { state } = this.#replica
    const pool = state.pool(name)
    if (pool === null) throw new ProtocolError('POOL_NOT_FOUND', `there is no pool ${name}`)
    if (pool.spec.class === 'isolated') {
      const stored = state.shard(name, tenant)
      if (stored !== null) return stored
      throw new ProtocolError('SHARD_NOT_FOUND', `${JSON.stringify(tenant)} has no shard in ${name}: assign one first`)
    }
    const cached = this.#decks.get(name)
    const isCurrent =
      cached?.epoch === pool.epoch && cached.version === pool.version && cached.forgotten === pool.forgotten
    const { map, decks } = isCurrent ? cached : this.#cacheDeck(state, name, pool.forgotten)
    const size = shardSizeOf(map, tenant)
    const deck = decks.get(size) ?? new Deck(map.workers, size, map.spec.replacementsMax)
    decks.set(size, deck)
    const { members, short, uneven } = deck.shardOf(tenant)
    const flags: ShardFlag[] = [...(short ? ['short' as const] : []), ...(uneven ? ['uneven' as const] : [])]
    return { workers: members.map((member) => map.workers[member]!.id), version: pool.version, flags }
  }

  #cacheDeck(state: AppliedState, name: string, forgotten: number): CachedDeck {
    const map = state.poolMap(name)!
    const entry = { epoch: map.epoch, version: map.version, forgotten, map, decks: new Map<number, Deck>() }
    this.#decks.delete(name)
    if (this.#decks.size >= INTAKE_LIMITS.cachedDecksMax) this.#decks.delete(this.#decks.keys().next().value!)
    this.#decks.set(name, entry)
    return entry
  }
}
