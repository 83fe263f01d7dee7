/**
 * The counters of the Space-Saving sketch: a fixed number of them, indexed by a chained hash table and ordered in a
 * binary min-heap. In a flood of distinct keys every request replaces a counter, so the data is kept in typed arrays
 * that fit the CPU cache, and `add` never allocates.
 */
export interface Counter<Group> {
  readonly group: Group
  readonly key: string
  readonly weight: number
}

const NONE = -1

export class Counters<Group> {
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
    this.#positions = new Int32Array(count).map((_, number) => number)
    this.#weights = new Float64Array(count)
    this.#ids = this.#positions.slice()
    this.#shift = Math.clz32(count)
    this.#heads = new Int32Array(2 ** (32 - this.#shift)).fill(NONE)
  }

  /** The smallest weight. 0 while a counter is free. */
  get least(): number {
    return this.#weights[0]!
  }

  /** A new key replaces the smallest counter and inherits its weight. `hash` is an int32 hash of group and key. */
  add(group: Group, key: string, hash: number, weight: number): void {
    let number = this.#heads[hash >>> this.#shift]!
    while (number !== NONE) {
      if (this.#hashes[number] === hash && this.#groups[number] === group && this.#keys[number] === key) break
      number = this.#next[number]!
    }
    if (number === NONE) number = this.#replaceMin(group, key, hash)
    const place = this.#positions[number]!
    this.#weights[place]! += weight
    this.#siftDown(place)
  }

  /** The counters in use, heaviest first. */
  sorted(): Counter<Group>[] {
    const all: Counter<Group>[] = []
    this.#groups.forEach((group, number) => {
      if (group !== null) all.push({ group, key: this.#keys[number]!, weight: this.#weights[this.#positions[number]!]! })
    })
    return all.sort((one, other) => other.weight - one.weight)
  }

  divide(by: number): void {
    for (let place = 0; place < this.#weights.length; place++) this.#weights[place]! /= by
  }

  /** Frees all counters of a group. */
  forget(group: Group): void {
    for (let number = 0; number < this.#groups.length; number++) {
      if (this.#groups[number] !== group) continue
      this.#unlink(number)
      this.#weights[this.#positions[number]!] = 0
    }
    for (let place = this.#weights.length >> 1; place >= 0; place--) this.#siftDown(place)
  }

  #replaceMin(group: Group, key: string, hash: number): number {
    const number = this.#ids[0]!
    if (this.#groups[number] !== null) this.#unlink(number)
    this.#groups[number] = group
    this.#keys[number] = key
    this.#hashes[number] = hash
    this.#next[number] = this.#heads[hash >>> this.#shift]!
    this.#heads[hash >>> this.#shift] = number
    return number
  }

  #unlink(number: number): void {
    let links = this.#heads
    let at = this.#hashes[number]! >>> this.#shift
    while (links[at] !== number) {
      at = links[at]!
      links = this.#next
    }
    links[at] = this.#next[number]!
    this.#groups[number] = null
  }

  #siftDown(from: number): void {
    const weights = this.#weights
    const weight = weights[from]!
    const number = this.#ids[from]!
    let place = from
    for (let below = 2 * place + 1; below < weights.length; below = 2 * place + 1) {
      if (below + 1 < weights.length && weights[below + 1]! < weights[below]!) below++
      if (weights[below]! >= weight) break
      this.#put(place, this.#ids[below]!, weights[below]!)
      place = below
    }
    this.#put(place, number, weight)
  }

  #put(place: number, number: number, weight: number): void {
    this.#weights[place] = weight
    this.#ids[place] = number
    this.#positions[number] = place
  }
}
