/**
 * Which workers a tenant has, as a member answers it. Shards of the isolated class are kept; those of the stateless one are dealt here, as
 * every client deals them. What deals need of a pool is made once for as long as the pool stays as it is.
 */
import {
  type Deck,
  deckOf,
  ProtocolError,
  type ShardFields,
  type ShardFlag,
  type ShardQuery,
} from '@leasehold/protocol'
import type { AppliedState, Replica } from '../replica/index.js'
import { INTAKE_LIMITS } from './limits.js'

interface CachedDeck {
  /** Of the pool as it was then. Within a version workers are only ever forgotten, so their count tells whether it still is. */
  readonly epoch: number
  readonly version: number
  readonly forgotten: number
  readonly deck: Deck
  readonly ids: readonly string[]
}

export class TenantShards {
  readonly #replica: Pick<Replica, 'state'>
  readonly #dealers = new Map<string, CachedDeck>()

  constructor(replica: Pick<Replica, 'state'>) {
    this.#replica = replica
  }

  /** Throws ProtocolError: POOL_NOT_FOUND, and SHARD_NOT_FOUND for a tenant of the isolated class that has none. */
  find({ name, tenant }: ShardQuery): ShardFields {
    const { state } = this.#replica
    const pool = state.pool(name)
    if (pool === null) throw new ProtocolError('POOL_NOT_FOUND', `there is no pool ${name}`)
    if (pool.spec.class === 'isolated') {
      const stored = state.shard(name, tenant)
      if (stored === null)
        throw new ProtocolError(
          'SHARD_NOT_FOUND',
          `${JSON.stringify(tenant)} has no shard in ${name}: assign one first`,
        )
      return stored
    }
    const cached = this.#dealers.get(name)
    const isCurrent =
      cached?.epoch === pool.epoch && cached.version === pool.version && cached.forgotten === pool.forgotten
    const { deck, ids } = isCurrent ? cached : this.#dealer(state, name)
    const { members, short, uneven } = deck.shardOf(tenant)
    const flags: ShardFlag[] = [...(short ? ['short' as const] : []), ...(uneven ? ['uneven' as const] : [])]
    return [members.map((member) => ids[member]!), pool.version, flags]
  }

  #dealer(state: AppliedState, name: string): CachedDeck {
    const map = state.poolMap(name)!
    const { forgotten } = state.pool(name)!
    const ids = map.workers.map(({ id }) => id)
    const entry = { epoch: map.epoch, version: map.version, forgotten, deck: deckOf(map), ids }
    this.#dealers.delete(name)
    if (this.#dealers.size >= INTAKE_LIMITS.cachedDecksMax) this.#dealers.delete(this.#dealers.keys().next().value!)
    this.#dealers.set(name, entry)
    return entry
  }
}
