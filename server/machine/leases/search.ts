/**
 * Finds leases by holder or by their waiters, and orders them. It reads only indexes that commands need anyway, so it
 * adds nothing to an acquire.
 *
 * A search pauses after each slice of rows, and entries may be applied meanwhile. It finds every lease that matches
 * and keeps its rank from start to end. One that changes in between may be found or not, but never twice.
 */
import type { State } from '../state.js'
import { holderView } from '../view.js'
import { comparePositions, type Found, type Position, Ranking } from './ranking.js'

type LeaseOrder = 'name' | 'waiters' | 'age' | 'wait'

export interface LeaseSearch {
  /** The names to search, as sorted, disjoint prefixes. */
  readonly prefixes: readonly string[]
  /** Whether the name has one of `prefixes`. */
  readonly includes: (name: string) => boolean
  /** A prefix of the name of a holder or a waiter, or empty. */
  readonly holder: string
  /** Only leases with waiters. */
  readonly waiting: boolean
  readonly order: LeaseOrder
  readonly after: Position | null
  readonly limit: number
}

export interface SearchResult {
  readonly found: readonly Found[]
  readonly next: Position | null
}

type Steps = Generator<void, void>

/** What it costs to rank a lease, in rows that are only read. */
const RANKING_COST = 4

const RANKS: Record<LeaseOrder, (state: State, name: string) => number> = {
  name: () => 0,
  waiters: ({ waiters }, name) => 0 - waiters.countOf(name),
  // Fencing tokens are issued in order, so this also ranks grants that have no start time.
  age: ({ leases }, name) => leases.oldest(name)!.token,
  wait: ({ waiters }, name) => {
    const waiter = waiters.longestWaiting(name)
    if (waiter === null) return Number.MAX_SAFE_INTEGER
    // A wait without a start time began before all that have one.
    return waiter.sinceS || waiter.id - Number.MAX_SAFE_INTEGER
  },
}

/** Yields after about `sliceRows` rows, but never within the holders or the queue of one lease. */
export function* searchLeases(state: State, query: LeaseSearch, sliceRows: number): Generator<void, SearchResult> {
  const { holder, waiting, order, limit } = query
  const search = new Search(state, query, sliceRows)
  // Queues come first, so that a waiter that is granted the lease meanwhile is found as its holder.
  if (waiting || holder !== '' || order === 'waiters' || order === 'wait') yield* search.queues()
  if (!waiting) yield* holder !== '' || order === 'age' ? search.grants() : search.names()
  const found = search.ranking.best.slice(0, limit)
  return { found, next: search.ranking.best.length > limit ? found.at(-1)! : null }
}

class Search {
  readonly ranking: Ranking
  readonly #state: State
  readonly #query: LeaseSearch
  readonly #sliceRows: number
  /** The rows read in this slice. */
  #rows = 0

  constructor(state: State, query: LeaseSearch, sliceRows: number) {
    this.#state = state
    this.#query = query
    this.#sliceRows = sliceRows
    // One extra lease shows whether there is a next page.
    this.ranking = new Ranking(query.limit + 1)
  }

  /** Visits the leases that have waiters. */
  *queues(): Steps {
    const { includes, holder, order } = this.#query
    for (const [name, queue] of this.#state.waiters.queues()) {
      this.#rows++
      if (includes(name)) {
        if (holder !== '' || order === 'wait') this.#rows += queue.length
        const match = holder === '' ? null : this.#matchOf(name, queue)
        if (match !== undefined) this.#rank(name, match)
      }
      if (this.#endsSlice()) yield
    }
  }

  /** Visits every holder of every lease, oldest first. */
  *grants(): Steps {
    const { includes, holder, after } = this.#query
    const { leases, meta } = this.#state
    const lastToken = meta.row.token
    for (let token = holder === '' ? (after?.rank ?? 0) : 0; token <= lastToken; ) {
      token = leases.visitByToken(token, (lease) => {
        if (lease?.holder.startsWith(holder) && includes(lease.name)) {
          if (holder === '') this.#rank(lease.name, null)
          else if (holderView(this.#state, lease) !== null)
            this.#rank(lease.name, { holder: lease.holder, waiting: false })
        }
        return ++this.#rows < this.#sliceRows && !this.#hasOldest()
      })
      if (this.#hasOldest()) return
      if (this.#endsSlice()) yield
    }
  }

  /** Adds the leases without waiters. They all have the same rank, the last, so the first names suffice. */
  *names(): Steps {
    const { prefixes, order, after } = this.#query
    const { leases, waiters } = this.#state
    // No lease has the empty name, so it has the rank of those without waiters.
    let last = after?.rank === RANKS[order](this.#state, '') ? after.name : ''
    for (let at = 0; at < prefixes.length && !this.ranking.isFull; ) {
      const prefix = prefixes[at++]!
      for (const name of leases.from(last > prefix ? last : prefix)) {
        if (!name.startsWith(prefix) || this.ranking.isFull) break
        if (name === last) continue
        last = name
        if (order === 'name' || waiters.countOf(name) === 0) this.#rank(name, null)
        if (++this.#rows < this.#sliceRows) continue
        // The iterator does not survive a pause, so this prefix is opened again.
        at--
        break
      }
      if (this.#endsSlice()) yield
    }
  }

  /** Whether a search by age alone is complete: it meets leases in the order that it wants. */
  #hasOldest(): boolean {
    return this.#query.holder === '' && this.ranking.isFull
  }

  /** The lease's first matching holder, or else waiter. */
  #matchOf(name: string, queue: readonly { readonly holder: string }[]): Found['match'] | undefined {
    const prefix = this.#query.holder
    for (const lease of this.#state.leases.holders(name)) {
      this.#rows++
      if (lease.holder.startsWith(prefix) && holderView(this.#state, lease) !== null)
        return { holder: lease.holder, waiting: false }
    }
    const waiter = queue.find(({ holder }) => holder.startsWith(prefix))
    return waiter && { holder: waiter.holder, waiting: true }
  }

  #rank(name: string, match: Found['match']): void {
    const { order, after } = this.#query
    this.#rows += RANKING_COST
    const found = { rank: RANKS[order](this.#state, name), name, match }
    if (after === null || comparePositions(found, after) > 0) this.ranking.add(found)
  }

  #endsSlice(): boolean {
    if (this.#rows < this.#sliceRows) return false
    this.#rows = 0
    return true
  }
}
