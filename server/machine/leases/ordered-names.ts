/**
 * A sorted set of names for listings, stored as blocks of a few hundred. An insert costs two binary searches and a
 * shift within one block, regardless of the total size.
 */

const BLOCK_MAX = 512
const BLOCK_MERGE_MAX = 256

/** Index of the first element at or after `name`. */
function lowerBound(names: readonly string[], name: string): number {
  let low = 0
  let high = names.length
  while (low < high) {
    const mid = (low + high) >>> 1
    if (names[mid]! < name) low = mid + 1
    else high = mid
  }
  return low
}

export class OrderedNames {
  /** Sorted, and none is empty. */
  readonly #blocks: string[][] = []

  get first(): string | undefined {
    return this.#blocks[0]?.[0]
  }

  /** The name must not be in the set. */
  add(name: string): void {
    const last = this.#blocks[this.#blocks.length - 1]
    if (last === undefined || last[last.length - 1]! < name) {
      this.#append(last, name)
      return
    }
    const at = this.#blockOf(name)
    const block = this.#blocks[at]!
    block.splice(lowerBound(block, name), 0, name)
    if (block.length > BLOCK_MAX) this.#blocks.splice(at + 1, 0, block.splice(BLOCK_MAX >> 1))
  }

  /** Fast path for names that arrive in order, as at startup. It skips the search and fills blocks completely. */
  #append(last: string[] | undefined, name: string): void {
    if (last !== undefined && last.length < BLOCK_MAX) last.push(name)
    else this.#blocks.push([name])
  }

  /** The name must be in the set. */
  delete(name: string): void {
    const at = this.#blockOf(name)
    const block = this.#blocks[at]!
    const offset = lowerBound(block, name)
    if (offset === block.length - 1) block.pop()
    else block.splice(offset, 1)
    if (block.length === 0) this.#blocks.splice(at, 1)
    else this.#merge(at)
  }

  /** Removes the names that start with `prefix`, and returns them. */
  takePrefix(prefix: string): string[] {
    const taken: string[] = []
    for (const name of this.from(prefix)) {
      if (!name.startsWith(prefix)) break
      taken.push(name)
    }
    if (taken.length === 0) return taken
    const [first, last] = [this.#blockOf(taken[0]!), this.#blockOf(taken.at(-1)!)]
    const kept = [...new Set([first, last])].map((at) => this.#blocks[at]!.filter((name) => !name.startsWith(prefix)))
    this.#blocks.splice(first, last + 1 - first, ...kept.filter((block) => block.length > 0))
    return taken
  }

  /** Yields the names at or after `start`, in order. The set must not change during iteration. */
  *from(start: string): Generator<string, void> {
    if (this.#blocks.length === 0) return
    let at = this.#blockOf(start)
    let offset = lowerBound(this.#blocks[at]!, start)
    for (; at < this.#blocks.length; at++) {
      const block = this.#blocks[at]!
      for (; offset < block.length; offset++) yield block[offset]!
      offset = 0
    }
  }

  /** The index of the last block whose first name is at or before `name`, or 0. */
  #blockOf(name: string): number {
    let low = 0
    let high = this.#blocks.length
    while (low < high) {
      const mid = (low + high) >>> 1
      if (this.#blocks[mid]![0]! <= name) low = mid + 1
      else high = mid
    }
    return Math.max(0, low - 1)
  }

  /** Merges the block with its successor if both are small. */
  #merge(at: number): void {
    const block = this.#blocks[at]!
    const next = this.#blocks[at + 1]
    if (next === undefined || block.length + next.length > BLOCK_MERGE_MAX) return
    for (const name of next) block.push(name)
    this.#blocks.splice(at + 1, 1)
  }
}
