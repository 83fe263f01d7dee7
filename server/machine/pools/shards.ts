/**
 * Shards of the isolated class: which places each tenant has, and an index of the sets of places that no other tenant may have. No two
 * tenants of a pool share more than overlapMax places: so no set of overlapMax + 1 places is within two shards.
 */

import { Draws, type PoolSpec } from '@leasehold/protocol'
import { ROW_BYTES, textBytes } from '../heap-bytes.js'
import { OrderedNames } from '../leases/ordered-names.js'
import type { MachineLimits } from '../limits.js'
import type { Row } from '../tables/dirty-rows.js'
import { type Codec, Table } from '../tables/table.js'

export interface Assignment extends Row {
  readonly pool: string
  readonly tenant: string
  /** In the tenant's own order. */
  readonly places: readonly number[]
}

/** Names of pools have no spaces; those of tenants may. */
const assignmentKey = (pool: string, tenant: string): string => `${pool} ${tenant}`

const codec: Codec<Assignment> = {
  name: 'assignments',
  keyOf: ({ pool, tenant }) => assignmentKey(pool, tenant),
  bytesOf: ({ pool, tenant }) => ROW_BYTES.assignment + 2 * textBytes(assignmentKey(pool, tenant)),
  encode: ({ places }) => places,
  decode: (key, fields) => {
    const space = key.indexOf(' ')
    const places: number[] = []
    while (fields.more) places.push(fields.int())
    return { saved: 0, change: -1, pool: key.slice(0, space), tenant: key.slice(space + 1), places }
  },
}

interface InUse {
  /** In order, for listings. */
  readonly tenants: OrderedNames
  count: number
  /** Sets of overlapMax + 1 places. */
  readonly sets: Set<string>
  /** The number of tenants of each place. */
  readonly tenantsAt: number[]
}

export class Shards {
  readonly table = new Table(codec)
  readonly #limits: MachineLimits
  /** By the names of pools. */
  readonly #inUse = new Map<string, InUse>()
  /** In the `sets` of all pools. */
  #setCount = 0

  constructor(limits: MachineLimits) {
    this.#limits = limits
  }

  /** The estimated heap size of the index of sets, which the table's own does not include. */
  get indexBytes(): number {
    return this.#setCount * ROW_BYTES.placeSet
  }

  loaded(specOf: (pool: string) => PoolSpec): void {
    for (const assignment of this.table.values()) this.#index(assignment, specOf(assignment.pool))
  }

  get(pool: string, tenant: string): Assignment | null {
    return this.table.get(assignmentKey(pool, tenant)) ?? null
  }

  countOf(pool: string): number {
    return this.#inUse.get(pool)?.count ?? 0
  }

  /** Whether any tenant's shard names this place. */
  isAssigned(pool: string, place: number): boolean {
    return (this.#inUse.get(pool)?.tenantsAt[place] ?? 0) > 0
  }

  /** Tenants at or after this one, in order. */
  tenantsFrom(pool: string, tenant: string): Iterable<string> {
    return this.#inUse.get(pool)?.tenants.from(tenant) ?? []
  }

  /** Null where no set of these places is left, as far as the search went. */
  assign(pool: string, spec: PoolSpec, tenant: string, places: readonly number[]): Assignment | null {
    const sets = this.#of(pool).sets
    const found = new Search(spec.shardSize, spec.overlapMax! + 1, sets, this.#limits.searchStepsMax).find(
      orderOf(tenant, places),
    )
    if (found === null) return null
    const assignment: Assignment = { saved: 0, change: -1, pool, tenant, places: found }
    this.table.insert(assignmentKey(pool, tenant), assignment)
    this.#index(assignment, spec)
    return assignment
  }

  free(assignment: Assignment, spec: PoolSpec): void {
    const { pool, tenant, places } = assignment
    const inUse = this.#of(pool)
    inUse.tenants.delete(tenant)
    inUse.count--
    for (const place of places) inUse.tenantsAt[place]!--
    const before = inUse.sets.size
    for (const set of subsets(places, spec.overlapMax! + 1)) inUse.sets.delete(set)
    this.#setCount += inUse.sets.size - before
    this.table.remove(assignmentKey(pool, tenant), assignment)
  }

  removeAll(pool: string): void {
    for (const tenant of this.tenantsFrom(pool, '')) {
      const key = assignmentKey(pool, tenant)
      this.table.remove(key, this.table.get(key)!)
    }
    this.#setCount -= this.#of(pool).sets.size
    this.#inUse.delete(pool)
  }

  #index({ pool, tenant, places }: Assignment, spec: PoolSpec): void {
    const inUse = this.#of(pool)
    inUse.tenants.add(tenant)
    inUse.count++
    for (const place of places) inUse.tenantsAt[place] = (inUse.tenantsAt[place] ?? 0) + 1
    const before = inUse.sets.size
    for (const set of subsets(places, spec.overlapMax! + 1)) inUse.sets.add(set)
    this.#setCount += inUse.sets.size - before
  }

  #of(pool: string): InUse {
    let inUse = this.#inUse.get(pool)
    if (inUse === undefined) {
      inUse = { tenants: new OrderedNames(), count: 0, sets: new Set(), tenantsAt: [] }
      this.#inUse.set(pool, inUse)
    }
    return inUse
  }
}

/** The places in an order of this tenant's own, so that tenants begin their searches apart. */
function orderOf(tenant: string, places: readonly number[]): readonly number[] {
  const draws = new Draws(places.map(String), 'places')
  draws.seat(tenant)
  return places
    .map((place, at) => ({ place, draw: draws.of(at) }))
    .sort((a, b) => a.draw - b.draw)
    .map(({ place }) => place)
}

const setOf = (places: readonly number[]): string => String.fromCharCode(...places.toSorted((a, b) => a - b))

/** All sets of `size` of them. */
function* subsets(
  places: readonly number[],
  size: number,
  from = 0,
  chosen: readonly number[] = [],
): Generator<string> {
  if (chosen.length === size) {
    yield setOf(chosen)
    return
  }
  for (let at = from; at <= places.length - (size - chosen.length); at++) {
    yield* subsets(places, size, at + 1, [...chosen, places[at]!])
  }
}

/** The first feasible shard in the order of the places, by trying them one after the other and going back where none fits. */
class Search {
  readonly #size: number
  /** Of a set that only one tenant may have. */
  readonly #setSize: number
  readonly #taken: ReadonlySet<string>
  #stepsLeft: number

  constructor(size: number, setSize: number, taken: ReadonlySet<string>, stepsMax: number) {
    this.#size = size
    this.#setSize = setSize
    this.#taken = taken
    this.#stepsLeft = stepsMax
  }

  find(order: readonly number[], from = 0, chosen: readonly number[] = []): readonly number[] | null {
    if (chosen.length === this.#size) return chosen
    for (let at = from; at <= order.length - (this.#size - chosen.length); at++) {
      const place = order[at]!
      if (!this.#fits(chosen, place)) {
        if (this.#stepsLeft < 0) return null
        continue
      }
      const found = this.find(order, at + 1, [...chosen, place])
      if (found !== null || this.#stepsLeft < 0) return found
    }
    return null
  }

  /** No set that has this place is another tenant's. */
  #fits(chosen: readonly number[], place: number): boolean {
    if (chosen.length + 1 < this.#setSize) return true
    return this.#free(chosen, this.#setSize - 1, 0, [place])
  }

  #free(chosen: readonly number[], missing: number, from: number, set: readonly number[]): boolean {
    if (missing === 0) {
      this.#stepsLeft--
      return !this.#taken.has(setOf(set))
    }
    for (let at = from; at <= chosen.length - missing; at++) {
      if (!this.#free(chosen, missing - 1, at + 1, [...set, chosen[at]!])) return false
    }
    return true
  }
}
