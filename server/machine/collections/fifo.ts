/** An intrusive doubly linked FIFO queue with O(1) removal of any item. */
export interface Linked<T> {
  previous: T | null
  next: T | null
}

export class Fifo<T extends Linked<T>> {
  #first: T | null = null
  #last: T | null = null

  get first(): T | null {
    return this.#first
  }

  /** The list must not change during iteration. */
  *[Symbol.iterator](): Generator<T, void> {
    for (let item = this.#first; item !== null; item = item.next) yield item
  }

  /** The item must not be in a list. */
  append(item: T): void {
    item.previous = this.#last
    if (this.#last === null) this.#first = item
    else this.#last.next = item
    this.#last = item
  }

  /** The item must be in this list. */
  remove(item: T): void {
    if (item.previous === null) this.#first = item.next
    else item.previous.next = item.next
    if (item.next === null) this.#last = item.previous
    else item.next.previous = item.previous
    item.previous = null
    item.next = null
  }
}
