/**
 * A Map in which adding and deleting the same key again and again, as a busy lock does, stays cheap among many others.
 *
 * V8 leaves a deleted entry in its hash chain until the table is rebuilt, and the larger the table, the later that is.
 * Every lookup that misses walks all of those entries. So new keys go into a small map, which is rebuilt often, and
 * move to the large one only if they are still there when it is full.
 */
import { ChurnMap } from './churn-map.js'

/** A key's chain grows to about this length in the young map, and by at most one per promotion in the old one. */
const YOUNG_MAX = 1_024

export class GenerationalMap<K, V extends object> {
  #young = new ChurnMap<K, V>()
  readonly #old = new ChurnMap<K, V>()

  get size(): number {
    return this.#young.current.size + this.#old.current.size
  }

  get(key: K): V | undefined {
    return this.#young.current.get(key) ?? this.#old.current.get(key)
  }

  /** The key must not be in the map. */
  add(key: K, value: V): void {
    this.#young.set(key, value)
    if (this.#young.current.size === YOUNG_MAX) this.#promote()
  }

  /** Adds or replaces an entry that is expected to stay. */
  load(key: K, value: V): void {
    this.#promote()
    this.#old.set(key, value)
  }

  delete(key: K): void {
    if (!this.#young.delete(key)) this.#old.delete(key)
  }

  /** Every entry, in the order of insertion. Later changes may or may not show in the result. */
  all(): ReadonlyMap<K, V> {
    this.#promote()
    return this.#old.current
  }

  #promote(): void {
    if (this.#young.current.size === 0) return
    for (const [key, value] of this.#young.current) this.#old.set(key, value)
    this.#young = new ChurnMap()
  }
}
