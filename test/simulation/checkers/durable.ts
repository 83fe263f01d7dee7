/**
 * Tracks which entries and votes are durable on each member's disk. The store is observed from outside: staged writes
 * count once the simulated disk syncs their batch, regardless of what the store reports.
 */
import type { Entry } from '@leasehold/server/machine'
import type { HardState, IncomingSnapshot, Store } from '@leasehold/server/storage'

export interface Staged {
  readonly entries: Entry[]
  hardState: HardState | null
}

interface Watching {
  /** Called when entries are staged. */
  readonly staged: (entries: readonly Entry[]) => void
  /** Called with the last index of an installed snapshot. */
  readonly installed: (last: number) => void
}

/** The durable Raft state of one data directory. */
export class Durable {
  /** Terms of entries, by index. */
  readonly #terms: number[] = []
  /** Votes cast, by term. */
  readonly #votes = new Map<number, string | null>()
  term = 0
  #staged: Staged = { entries: [], hardState: null }
  #flight: Staged | null = null

  has(index: number, term: number): boolean {
    return this.#terms[index] === term
  }
  /** Whether this log is more up to date: a later last term, or the same last term and more entries (Raft 5.4.1). */
  isAheadOf(other: Durable): boolean {
    const [own, its] = [this.#terms.length, other.#terms.length]
    const ownTerm = this.#terms[own - 1] ?? 0
    const itsTerm = other.#terms[its - 1] ?? 0
    return ownTerm > itsTerm || (ownTerm === itsTerm && own > its)
  }
  votedFor(term: number): string | null {
    return this.#votes.get(term) ?? null
  }

  /** Marks the in-flight batch as durable. */
  synced(): void {
    const flight = this.#flight
    this.#flight = null
    if (flight === null) return
    for (const { index, term } of flight.entries) {
      this.#terms.length = Math.min(this.#terms.length, index)
      this.#terms[index] = term
    }
    if (flight.hardState === null) return
    this.term = flight.hardState.term
    if (flight.hardState.votedFor !== null) this.#votes.set(this.term, flight.hardState.votedFor)
  }

  /** Discards everything that was not synced. */
  crashed(): void {
    this.#staged = { entries: [], hardState: null }
    this.#flight = null
  }

  /** Records the bootstrap entry. */
  formed(): void {
    this.#terms[1] = 1
  }

  /** Replaces the whole log with a snapshot that ends at `last`. */
  installed(last: number, termOf: (index: number) => number): void {
    this.#terms.length = 0
    for (let index = 1; index <= last; index++) this.#terms[index] = termOf(index)
  }

  /** Wraps a store so that its writes are tracked. */
  watch(store: Store, { staged, installed }: Watching): Store {
    const watched: Partial<Store> = {
      receiveSnapshot: () => {
        const incoming = store.receiveSnapshot()
        return tampered<IncomingSnapshot>(incoming, {
          install: async (tables) => {
            const recovered = await incoming.install(tables)
            installed(recovered.lastIndex)
            return recovered
          },
        })
      },
      stageEntries: (entries) => {
        staged(entries)
        this.#staged.entries.push(...entries)
        store.stageEntries(entries)
      },
      stageHardState: (state) => {
        this.#staged.hardState = state
        store.stageHardState(state)
      },
      flush: (done) => {
        this.#flight = this.#staged
        this.#staged = { entries: [], hardState: null }
        store.flush(done)
      },
    }
    return tampered(store, watched)
  }
}

/** Wraps an object and overrides some members. Uses plain properties, not a Proxy, because it is on every hot path. */
export function tampered<T extends object>(of: T, parts: Partial<T>): T {
  const own: Record<PropertyKey, unknown> = Object.create(null)
  for (let from: object = of; from !== Object.prototype; from = Object.getPrototypeOf(from))
    for (const key of Reflect.ownKeys(from)) {
      if (key in own || key === 'constructor') continue
      const { value, get: getter }: PropertyDescriptor = Reflect.getOwnPropertyDescriptor(from, key)!
      if (typeof value === 'function') own[key] = value.bind(of)
      else if (getter !== undefined)
        Object.defineProperty(own, key, { get: getter.bind(of), configurable: true, enumerable: true })
      else Object.defineProperty(own, key, { get: () => Reflect.get(of, key), configurable: true, enumerable: true })
    }
  for (const key of Reflect.ownKeys(parts))
    Object.defineProperty(own, key, { ...Reflect.getOwnPropertyDescriptor(parts, key), configurable: true })
  return own as T
}
