/**
 * Looks up the workers of a tenant. Isolated shards are read from the state. Stateless shards are dealt here, exactly
 * as every client deals them, from a sharder that is cached until the pool changes. A full cache drops the pools
 * that it has had longest.
 */
import {
  type PoolMap,
  ProtocolError,
  Sharder,
  type ShardFlag,
  type ShardQuery,
  type ShardView,
  shardSizeOf,
} from '@leasehold/protocol'
import { type AppliedState, poolMapBytes, type Replica } from '../../replica/index.js'
import { INTAKE_LIMITS } from './limits.js'

interface CachedSharder {
  /** With `version` and `forgotten`, identifies the pool's state: within a version, workers are only ever forgotten. */
  readonly epoch: number
  readonly version: number
  readonly forgotten: number
  readonly map: PoolMap
  /** By shard size. */
  readonly sharders: Map<number, Sharder>
  bytes: number
}

/** A sharder has typed arrays for each zone, which hold a few numbers for each worker. */
function sharderBytes({ workers }: PoolMap): number {
  return 2_560 + 640 * new Set(workers.map(({ zone }) => zone)).size + 24 * workers.length
}

export class TenantShards {
  readonly #replica: Pick<Replica, 'state'>
  readonly #sharders = new Map<string, CachedSharder>()
  readonly #bytesMax: number
  #bytes = 0

  constructor(replica: Pick<Replica, 'state'>, bytesMax: number = INTAKE_LIMITS.sharderBytesMax) {
    this.#replica = replica
    this.#bytesMax = bytesMax
  }

  get bytes(): number {
    return this.#bytes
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
    const cached = this.#sharders.get(name)
    const isCurrent =
      cached?.epoch === pool.epoch && cached.version === pool.version && cached.forgotten === pool.forgotten
    const entry = isCurrent ? cached : this.#cacheMap(state, name, pool.forgotten)
    const { map, sharders } = entry
    const size = shardSizeOf(map, tenant)
    const sharder = sharders.get(size) ?? this.#cacheSharder(name, entry, size)
    const { members, short, uneven } = sharder.shardOf(tenant)
    const flags: ShardFlag[] = [...(short ? ['short' as const] : []), ...(uneven ? ['uneven' as const] : [])]
    return { workers: members.map((member) => map.workers[member]!.id), version: pool.version, flags }
  }

  #cacheMap(state: AppliedState, name: string, forgotten: number): CachedSharder {
    const map = state.poolMap(name)!
    const { epoch, version } = map
    const entry = { epoch, version, forgotten, map, sharders: new Map<number, Sharder>(), bytes: poolMapBytes(map) }
    this.#drop(name)
    this.#sharders.set(name, entry)
    this.#bytes += entry.bytes
    return entry
  }

  /** The pool's map and this sharder are kept even if they alone exceed the cache's size. */
  #cacheSharder(name: string, entry: CachedSharder, size: number): Sharder {
    const { map, sharders } = entry
    const bytes = sharderBytes(map)
    for (const other of this.#sharders.keys()) {
      if (this.#bytes + bytes <= this.#bytesMax) break
      if (other !== name) this.#drop(other)
    }
    const dropped = this.#bytes + bytes > this.#bytesMax ? sharders.size : 0
    if (dropped > 0) sharders.clear()
    const sharder = new Sharder(map.workers, size, map.spec.replacementsMax)
    sharders.set(size, sharder)
    entry.bytes += (1 - dropped) * bytes
    this.#bytes += (1 - dropped) * bytes
    return sharder
  }

  #drop(name: string): void {
    this.#bytes -= this.#sharders.get(name)?.bytes ?? 0
    this.#sharders.delete(name)
  }
}
