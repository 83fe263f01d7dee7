/** A binary min-heap that can remove or reorder any item in O(log n), because each item stores its own index. */
export class IndexedHeap<Key extends string, T extends Record<Key, number>> {
  readonly #items: T[] = []
  readonly #indexKey: Key
  readonly #precedes: (a: T, b: T) => boolean

  /** `indexKey` names the item's field for its index. Only this heap writes that field. */
  constructor(indexKey: Key, precedes: (a: T, b: T) => boolean) {
    this.#indexKey = indexKey
    this.#precedes = precedes
  }

  get size(): number {
    return this.#items.length
  }

  /** The heap must not be empty. */
  get first(): T {
    return this.#items[0]!
  }

  /** The items that pass `test`, in no particular order. Whatever precedes an item that passes must pass too. */
  leading(test: (item: T) => boolean): T[] {
    const found: T[] = []
    const visit = (at: number): void => {
      const item = this.#items[at]
      if (item === undefined || !test(item)) return
      found.push(item)
      visit(2 * at + 1)
      visit(2 * at + 2)
    }
    visit(0)
    return found
  }

  add(item: T): void {
    this.#sift(item, this.#items.push(item) - 1)
  }

  /** The item must be in the heap. */
  remove(item: T): void {
    const last = this.#items.pop()!
    if (last !== item) this.#sift(last, item[this.#indexKey])
  }

  /** Restores the order after the item's sort key changed. */
  reorder(item: T): void {
    this.#sift(item, item[this.#indexKey])
  }

  /** Places the item, starting from the hole at `from`. */
  #sift(item: T, from: number): void {
    const items = this.#items
    let at = from
    while (at > 0 && this.#precedes(item, items[(at - 1) >> 1]!)) {
      this.#put(items[(at - 1) >> 1]!, at)
      at = (at - 1) >> 1
    }
    for (let child = 2 * at + 1; child < items.length; child = 2 * at + 1) {
      if (child + 1 < items.length && this.#precedes(items[child + 1]!, items[child]!)) child++
      if (!this.#precedes(items[child]!, item)) break
      this.#put(items[child]!, at)
      at = child
    }
    this.#put(item, at)
  }

  #put(item: Record<Key, number>, at: number): void {
    this.#items[at] = item as T
    item[this.#indexKey] = at
  }
}
