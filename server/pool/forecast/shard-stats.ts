/** Statistics over the shards of many tenants: overlap between tenants, load per worker, and the impact of a loss. */

/** Overlap is sampled by comparing each tenant with this many of its predecessors. */
const NEIGHBORS = 10

export class ShardStats {
  tenants = 0
  /** `shared[n]` counts the sampled pairs of tenants that share n workers. */
  readonly shared: number[]
  /** `lost[n]` counts the tenants that lose n workers. */
  readonly lost: number[]
  /** Tenants that lose none of their workers, one of several, several but not all, and all. */
  readonly impact = { none: 0, one: 0, some: 0, all: 0 }
  /** Number of tenants per worker. */
  readonly loads: Uint32Array
  readonly #isLost: (worker: number) => boolean
  /** For each worker, the number of the last tenant whose shard included it. */
  readonly #lastTenant: Uint32Array
  readonly #neighbors: (readonly number[])[] = []

  /** Workers are identified by their index, from 0 to `workers` - 1. */
  constructor(workers: number, shardSize: number, isLost: (worker: number) => boolean = () => false) {
    this.shared = new Array<number>(shardSize + 1).fill(0)
    this.lost = new Array<number>(shardSize + 1).fill(0)
    this.loads = new Uint32Array(workers)
    this.#lastTenant = new Uint32Array(workers)
    this.#isLost = isLost
  }

  add(members: readonly number[]): void {
    const tenant = ++this.tenants
    let lost = 0
    for (const member of members) {
      this.#lastTenant[member] = tenant
      this.loads[member]!++
      if (this.#isLost(member)) lost++
    }
    this.lost[lost]!++
    this.impact[lost === 0 ? 'none' : lost === members.length ? 'all' : lost === 1 ? 'one' : 'some']++
    for (const other of this.#neighbors) {
      let shared = 0
      for (const member of other) if (this.#lastTenant[member] === tenant) shared++
      this.shared[shared]!++
    }
    this.#neighbors[(tenant - 1) % NEIGHBORS] = members
  }

  get pairs(): number {
    return this.shared.reduce((sum, count) => sum + count, 0)
  }
}

/** How many workers of a shard changed: the larger of the numbers added and removed. */
export function countMoved(before: readonly string[], after: readonly string[]): number {
  const added = after.filter((id) => !before.includes(id)).length
  return Math.max(added, before.length - after.length + added)
}
