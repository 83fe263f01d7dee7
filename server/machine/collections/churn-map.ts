/**
 * A Map that stays cheap for the garbage collector under many inserts and deletes.
 *
 * V8 rebuilds a Map's hash table as entries are deleted. Once a table is in the old generation, so are all its
 * successors, and each discarded table keeps its entries alive until a full GC. Copying a small map periodically moves
 * it back to the young generation, where garbage is cheap.
 */

/** The hash table of a larger map would never be in the young generation. */
const YOUNG_SIZE_MAX = 4_096
/** The map is copied after `min + perEntry * size` deletions. */
const DELETIONS = { min: 64, perEntry: 8 } as const

export class ChurnMap<K, V> {
  #map = new Map<K, V>()
  #deleted = 0

  /** The underlying Map. Do not retain it: a deletion may replace it. */
  get current(): ReadonlyMap<K, V> {
    return this.#map
  }

  set(key: K, value: V): void {
    this.#map.set(key, value)
  }

  /** Returns whether the key was in the map. */
  delete(key: K): boolean {
    if (!this.#map.delete(key)) return false
    const { size } = this.#map
    if (++this.#deleted < DELETIONS.min + DELETIONS.perEntry * size) return true
    this.#deleted = 0
    if (size <= YOUNG_SIZE_MAX) this.#map = new Map(this.#map)
    return true
  }
}
