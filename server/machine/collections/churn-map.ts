/**
 * A Map for entries that come and go by the thousand. V8 rebuilds a Map's table as entries are deleted, and once a table is in the old generation, so
 * are all its successors. Each of them is garbage that only a collection of the whole heap removes, and keeps its entries alive until then. So a small
 * map is copied now and then: the copy is young, and dies young.
 */

/** The table of a larger one would never be young. */
const YOUNG_SIZE_MAX = 4_096
/** It is copied after so many deletions, and so many more for each entry. */
const DELETIONS = { least: 64, perEntry: 8 } as const

export class ChurnMap<K, V> {
  #map = new Map<K, V>()
  #deleted = 0

  /** To be read at once: after a deletion it may be another one. */
  get now(): ReadonlyMap<K, V> {
    return this.#map
  }

  set(key: K, value: V): void {
    this.#map.set(key, value)
  }

  delete(key: K): void {
    this.#map.delete(key)
    const { size } = this.#map
    if (++this.#deleted < DELETIONS.least + DELETIONS.perEntry * size) return
    this.#deleted = 0
    if (size <= YOUNG_SIZE_MAX) this.#map = new Map(this.#map)
  }
}
