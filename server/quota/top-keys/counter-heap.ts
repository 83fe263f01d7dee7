/**
 * The counters of the Space-Saving sketch: a fixed number of them, indexed by a chained hash table and ordered in a
 * binary min-heap. In a flood of distinct keys every request replaces a counter, so the data is kept in typed arrays
 * that fit the CPU cache, and `add` never allocates.
 */
export interface Counter<Group> {
  /** From 0 up. It stays the same until another key replaces this one. */
  readonly id: number
  readonly group: Group
  readonly key: string
  readonly weight: number
}

const NONE = -1

export class CounterHeap<Group> {
  // Indexed by counter ID. A counter without a group is free.
  readonly #groups: (Group | null)[]
  readonly #keys: string[]
  readonly #hashes: Int32Array
  readonly #next: Int32Array
  readonly #positions: Int32Array

  // Indexed by heap position.
  readonly #weights: Float64Array
  readonly #ids: Int32Array

  /** The first counter of each hash chain, indexed by the top bits of the hash. */
  readonly #heads: Int32Array
  readonly #shift: number

  constructor(count: number) {
    this.#groups = new Array<Group | null>(count).fill(null)
    this.#keys = new Array<string>(count).fill('')
    this.#hashes = new Int32Array(count)
    this.#next = new Int32Array(count)
    this.#positions = new Int32Array(count).map((_, id) => id)
    this.#weights = new Float64Array(count)
    this.#ids = this.#positions.slice()
    this.#shift = Math.clz32(count)
    this.#heads = new Int32Array(2 ** (32 - this.#shift)).fill(NONE)
  }

  /** The smallest weight. 0 while a counter is free. */
  get minWeight(): number {
    return this.#weights[0]!
  }

  /**
   * A new key replaces the smallest counter and inherits its weight. `hash` is an int32 hash of group and key. Returns
   * the counter's ID.
   */
  add(group: Group, key: string, hash: number, weight: number): number {
    let id = this.#heads[hash >>> this.#shift]!
    while (id !== NONE) {
      if (this.#hashes[id] === hash && this.#groups[id] === group && this.#keys[id] === key) break
      id = this.#next[id]!
    }
    if (id === NONE) id = this.#replaceMin(group, key, hash)
    const position = this.#positions[id]!
    this.#weights[position]! += weight
    this.#siftDown(position)
    return id
  }

  /** The counters in use, heaviest first. */
  sorted(): Counter<Group>[] {
    const all: Counter<Group>[] = []
    this.#groups.forEach((group, id) => {
      if (group !== null) all.push({ id, group, key: this.#keys[id]!, weight: this.#weights[this.#positions[id]!]! })
    })
    return all.sort((one, other) => other.weight - one.weight)
  }

  /** The counters of one group, in no particular order. */
  ofGroup(group: Group): Counter<Group>[] {
    const found: Counter<Group>[] = []
    for (let id = this.#groups.indexOf(group); id >= 0; id = this.#groups.indexOf(group, id + 1))
      found.push({ id, group, key: this.#keys[id]!, weight: this.#weights[this.#positions[id]!]! })
    return found
  }

  divide(by: number): void {
    for (let position = 0; position < this.#weights.length; position++) this.#weights[position]! /= by
  }

  /** Frees all counters of a group. */
  removeGroup(group: Group): void {
    for (let id = 0; id < this.#groups.length; id++) {
      if (this.#groups[id] !== group) continue
      this.#unlink(id)
      this.#weights[this.#positions[id]!] = 0
    }
    for (let position = this.#weights.length >> 1; position >= 0; position--) this.#siftDown(position)
  }

  #replaceMin(group: Group, key: string, hash: number): number {
    const id = this.#ids[0]!
    if (this.#groups[id] !== null) this.#unlink(id)
    this.#groups[id] = group
    this.#keys[id] = key
    this.#hashes[id] = hash
    this.#next[id] = this.#heads[hash >>> this.#shift]!
    this.#heads[hash >>> this.#shift] = id
    return id
  }

  #unlink(id: number): void {
    let links = this.#heads
    let at = this.#hashes[id]! >>> this.#shift
    while (links[at] !== id) {
      at = links[at]!
      links = this.#next
    }
    links[at] = this.#next[id]!
    this.#groups[id] = null
  }

  #siftDown(from: number): void {
    const weights = this.#weights
    const weight = weights[from]!
    const id = this.#ids[from]!
    let position = from
    for (let child = 2 * position + 1; child < weights.length; child = 2 * position + 1) {
      if (child + 1 < weights.length && weights[child + 1]! < weights[child]!) child++
      if (weights[child]! >= weight) break
      this.#put(position, this.#ids[child]!, weights[child]!)
      position = child
    }
    this.#put(position, id, weight)
  }

  #put(position: number, id: number, weight: number): void {
    this.#weights[position] = weight
    this.#ids[position] = id
    this.#positions[id] = position
  }
}
