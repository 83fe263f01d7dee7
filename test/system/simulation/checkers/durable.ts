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

interface StoreHooks {
  /** Called when entries are staged. */
  readonly onStaged: (entries: readonly Entry[]) => void
  /** Called with the last index of an installed snapshot. */
  readonly onInstalled: (last: number) => void
}

/** The durable Raft state of one data directory. */
export class DurableState {
  /** Terms of entries, by index. */
  readonly #terms: number[] = []
  /** Votes cast, by term. */
  readonly #votes = new Map<number, string | null>()
  term = 0
  #staged: Staged = { entries: [], hardState: null }
  #inFlight: Staged | null = null

  has(index: number, term: number): boolean {
    return this.#terms[index] === term
  }
  /** Whether this log is more up to date: a later last term, or the same last term and more entries (Raft 5.4.1). */
  isAheadOf(other: DurableState): boolean {
    const [own, otherLength] = [this.#terms.length, other.#terms.length]
    const ownTerm = this.#terms[own - 1] ?? 0
    const otherTerm = other.#terms[otherLength - 1] ?? 0
    return ownTerm > otherTerm || (ownTerm === otherTerm && own > otherLength)
  }
  votedFor(term: number): string | null {
    return this.#votes.get(term) ?? null
  }

  /** Marks the in-flight batch as durable. */
  markSynced(): void {
    const inFlight = this.#inFlight
    this.#inFlight = null
    if (inFlight === null) return
    for (const { index, term } of inFlight.entries) {
      this.#terms.length = Math.min(this.#terms.length, index)
      this.#terms[index] = term
    }
    if (inFlight.hardState === null) return
    this.term = inFlight.hardState.term
    if (inFlight.hardState.votedFor !== null) this.#votes.set(this.term, inFlight.hardState.votedFor)
  }

  /** Discards everything that was not synced. */
  discardUnsynced(): void {
    this.#staged = { entries: [], hardState: null }
    this.#inFlight = null
  }

  /** Records the bootstrap entry. */
  recordBootstrap(): void {
    this.#terms[1] = 1
  }

  /** Replaces the whole log with a snapshot that ends at `last`. */
  recordSnapshot(last: number, termOf: (index: number) => number): void {
    this.#terms.length = 0
    for (let index = 1; index <= last; index++) this.#terms[index] = termOf(index)
  }

  /** Wraps a store so that its writes are tracked. */
  watch(store: Store, { onStaged, onInstalled }: StoreHooks): Store {
    const watched: Partial<Store> = {
      receiveSnapshot: () => {
        const incoming = store.receiveSnapshot()
        return withOverrides<IncomingSnapshot>(incoming, {
          install: async (tables) => {
            const recovered = await incoming.install(tables)
            onInstalled(recovered.lastIndex)
            return recovered
          },
        })
      },
      stageEntries: (entries) => {
        onStaged(entries)
        this.#staged.entries.push(...entries)
        store.stageEntries(entries)
      },
      stageHardState: (state) => {
        this.#staged.hardState = state
        store.stageHardState(state)
      },
      flush: (done) => {
        this.#inFlight = this.#staged
        this.#staged = { entries: [], hardState: null }
        store.flush(done)
      },
    }
    return withOverrides(store, watched)
  }
}

/** Wraps an object and overrides some members. Uses plain properties, not a Proxy, because it is on every hot path. */
export function withOverrides<T extends object>(target: T, overrides: Partial<T>): T {
  const own: Record<PropertyKey, unknown> = Object.create(null)
  for (let from: object = target; from !== Object.prototype; from = Object.getPrototypeOf(from))
    for (const key of Reflect.ownKeys(from)) {
      if (key in own || key === 'constructor') continue
      const { value, get: getter }: PropertyDescriptor = Reflect.getOwnPropertyDescriptor(from, key)!
      if (typeof value === 'function') own[key] = value.bind(target)
      else if (getter !== undefined)
        Object.defineProperty(own, key, { get: getter.bind(target), configurable: true, enumerable: true })
      else
        Object.defineProperty(own, key, { get: () => Reflect.get(target, key), configurable: true, enumerable: true })
    }
  for (const key of Reflect.ownKeys(overrides))
    Object.defineProperty(own, key, { ...Reflect.getOwnPropertyDescriptor(overrides, key), configurable: true })
  return own as T
}
