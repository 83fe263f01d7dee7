/**
 * A fixed number of counters, each for one key of a group: found by a hash, and kept in a binary heap with the least on top. In a flood of keys each one
 * takes a counter over, so all of it lies in typed arrays that fit the processor's cache. Must never allocate for a key.
 */
export interface Counter<Group> {
  readonly group: Group
  readonly key: string
  readonly weight: number
}

const NONE = -1

export class Counters<Group> {
  // by the number of a counter; one without a group is free
  readonly #groups: (Group | null)[]
  readonly #keys: string[]
  readonly #hashes: Int32Array
  readonly #next: Int32Array
  readonly #places: Int32Array

  // by the place in the heap
  readonly #weights: Float64Array
  readonly #numbers: Int32Array

  /** The first counter of those whose hashes begin with the same bits. */
  readonly #heads: Int32Array
  readonly #shift: number

  constructor(count: number) {
    this.#groups = new Array<Group | null>(count).fill(null)
    this.#keys = new Array<string>(count).fill('')
    this.#hashes = new Int32Array(count)
    this.#next = new Int32Array(count)
    this.#places = new Int32Array(count).map((_, number) => number)
    this.#weights = new Float64Array(count)
    this.#numbers = this.#places.slice()
    this.#shift = Math.clz32(count)
    this.#heads = new Int32Array(2 ** (32 - this.#shift)).fill(NONE)
  }

  /** The least weight; 0 while a counter is free. */
  get least(): number {
    return this.#weights[0]!
  }

  /** A key that has no counter takes over the least, and what it held. `hash`: of group and key, 32 bits with a sign. */
  add(group: Group, key: string, hash: number, weight: number): void {
    let number = this.#heads[hash >>> this.#shift]!
    while (number !== NONE) {
      if (this.#hashes[number] === hash && this.#groups[number] === group && this.#keys[number] === key) break
      number = this.#next[number]!
    }
    if (number === NONE) number = this.#takeOver(group, key, hash)
    const place = this.#places[number]!
    this.#weights[place]! += weight
    this.#sink(place)
  }

  /** Those that are in use, the heaviest first. */
  sorted(): Counter<Group>[] {
    const all: Counter<Group>[] = []
    this.#groups.forEach((group, number) => {
      if (group !== null) all.push({ group, key: this.#keys[number]!, weight: this.#weights[this.#places[number]!]! })
    })
    return all.sort((one, other) => other.weight - one.weight)
  }

  divide(by: number): void {
    for (let place = 0; place < this.#weights.length; place++) this.#weights[place]! /= by
  }

  /** The counters of this group are free again. */
  forget(group: Group): void {
    for (let number = 0; number < this.#groups.length; number++) {
      if (this.#groups[number] !== group) continue
      this.#unlink(number)
      this.#weights[this.#places[number]!] = 0
    }
    for (let place = this.#weights.length >> 1; place >= 0; place--) this.#sink(place)
  }

  #takeOver(group: Group, key: string, hash: number): number {
    const number = this.#numbers[0]!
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

  #sink(from: number): void {
    const weights = this.#weights
    const weight = weights[from]!
    const number = this.#numbers[from]!
    let place = from
    for (let below = 2 * place + 1; below < weights.length; below = 2 * place + 1) {
      if (below + 1 < weights.length && weights[below + 1]! < weights[below]!) below++
      if (weights[below]! >= weight) break
      this.#put(place, this.#numbers[below]!, weights[below]!)
      place = below
    }
    this.#put(place, number, weight)
  }

  #put(place: number, number: number, weight: number): void {
    this.#weights[place] = weight
    this.#numbers[place] = number
    this.#places[number] = place
  }
}
