/**
 * A hierarchical timing wheel (Varghese and Lauck, 1987) that finds the next item to expire among millions.
 *
 * Two rings of plain arrays hold distant items, so adding, removing and moving one costs a few array accesses. A small
 * binary heap holds the items due within 64 ms, ordered exactly by (end, serial). The expiry order therefore depends
 * only on the items, not on the layout of the arrays, and is the same after a reload. Items cascade from the coarse
 * ring gradually, so a million that are due in the same minute never move at once.
 *
 * Renewals only extend an item, so they do not touch the wheel: the item stays under its old time and is rescheduled
 * when that time arrives. The caller supplies the current time.
 */

export interface Timer {
  /** The expiry time. May be increased in place; after decreasing it, call `TimerWheel.reschedule`. */
  endMs: number
  /** The time under which the item is scheduled. Only TimerWheel writes this and `position`. */
  placedMs: number
  /** The item's index in its bucket or in the heap. */
  position: number
}

const FINE_MS = 64
const FINE_BUCKETS = 1_024
const COARSE_MS = FINE_MS * FINE_BUCKETS
const COARSE_BUCKETS = 2_048
/** Items cascaded from the next coarse bucket per 64 ms: enough for a million before that bucket is due. */
const CASCADE_MAX = 1_000

/** Buckets are allocated lazily, because most are never used. */
type Ring<T> = (T[] | undefined)[]

function bucketOf<T>(ring: Ring<T>, at: number): T[] {
  ring[at] ??= []
  return ring[at]
}

export class TimerWheel<T extends Timer> {
  /** Breaks ties between equal expiry times. Must be unique among the items. */
  readonly #serialOf: (item: T) => number
  /** A binary heap of the items in fine buckets up to and including `#fine`. */
  readonly #heap: T[] = []
  /** The rest of the current coarse bucket, plus the items already cascaded from the next one. */
  readonly #fineRing: Ring<T> = new Array(2 * FINE_BUCKETS)
  /** Later coarse buckets. Items beyond the ring's range wait in its last bucket and are rescheduled from there. */
  readonly #coarseRing: Ring<T> = new Array(COARSE_BUCKETS)
  /** The number of the fine bucket that contains the current time; `#coarse` is its coarse counterpart. */
  #fine = -1
  #coarse = -1

  constructor(serialOf: (item: T) => number) {
    this.#serialOf = serialOf
  }

  /** Moves the item to its current `endMs`. */
  reschedule(item: T): void {
    this.remove(item)
    this.add(item)
  }

  /** Returns the first item in (end, serial) order that is due at `nowMs`, without removing it, or null. */
  peek(nowMs: number): T | null {
    this.#advance(nowMs)
    for (;;) {
      const first = this.#heap[0]
      if (first === undefined || first.placedMs > nowMs) return null
      if (first.endMs === first.placedMs) return first
      this.reschedule(first)
    }
  }

  add(item: T): void {
    const endMs = item.endMs
    item.placedMs = endMs
    const fine = Math.floor(endMs / FINE_MS)
    if (fine <= this.#fine) {
      this.#heap.push(item)
      this.#siftUp(item, this.#heap.length - 1)
      return
    }
    const coarse = Math.floor(endMs / COARSE_MS)
    const lastCoarse = this.#coarse + COARSE_BUCKETS - 1
    if (coarse > lastCoarse) item.placedMs = lastCoarse * COARSE_MS
    const bucket = coarse <= this.#coarse + 1 ? this.#fineBucket(endMs) : this.#coarseBucket(item.placedMs)
    item.position = bucket.length
    bucket.push(item)
  }

  #fineBucket(placedMs: number): T[] {
    return bucketOf(this.#fineRing, Math.floor(placedMs / FINE_MS) % this.#fineRing.length)
  }
  #coarseBucket(placedMs: number): T[] {
    return bucketOf(this.#coarseRing, Math.floor(placedMs / COARSE_MS) % COARSE_BUCKETS)
  }

  /** The item must be in the wheel. */
  remove(item: T): void {
    const near = Math.floor(item.placedMs / FINE_MS) <= this.#fine
    const coarse = this.#coarseBucket(item.placedMs)
    const far = coarse[item.position] === item ? coarse : this.#fineBucket(item.placedMs)
    const container = near ? this.#heap : far
    const last = container.pop()!
    if (last === item) return
    const at = item.position
    if (!near) {
      container[at] = last
      last.position = at
      return
    }
    // Compare with the parent, not with the removed item, whose serial may already have changed.
    const parent = at > 0 ? container[(at - 1) >> 1]! : null
    if (parent !== null && this.#precedes(last, parent)) this.#siftUp(last, at)
    else this.#siftDown(last, at)
  }

  /** Drains every bucket up to the one that contains `nowMs`. */
  #advance(nowMs: number): void {
    const fine = Math.floor(nowMs / FINE_MS)
    if (fine <= this.#fine) return
    const fineRing = this.#fineRing
    const fromFine = this.#fine + 1
    const fromCoarse = this.#coarse + 1
    const lastFine = Math.min(fine, this.#fine + fineRing.length)
    this.#fine = fine
    this.#coarse = Math.floor(nowMs / COARSE_MS)
    const lastCoarse = Math.min(this.#coarse, fromCoarse + COARSE_BUCKETS - 1)
    for (let at = fromFine; at <= lastFine; at++) this.#drain(fineRing, at % fineRing.length)
    for (let at = fromCoarse; at <= lastCoarse; at++) this.#drain(this.#coarseRing, at % COARSE_BUCKETS)
    this.#cascade(CASCADE_MAX * (lastFine - fromFine + 1))
  }

  /** Moves up to `max` items from the next coarse bucket to the fine ring, so that few remain when it is due. */
  #cascade(max: number): void {
    const next = bucketOf(this.#coarseRing, (this.#coarse + 1) % COARSE_BUCKETS)
    for (let left = Math.min(max, next.length); left > 0; left--) this.add(next.pop()!)
  }

  #drain(ring: Ring<T>, at: number): void {
    const items = ring[at]
    if (items === undefined) return
    ring[at] = undefined
    for (const item of items) this.add(item)
  }

  #precedes(a: T, b: T): boolean {
    return a.placedMs < b.placedMs || (a.placedMs === b.placedMs && this.#serialOf(a) < this.#serialOf(b))
  }

  #siftUp(item: T, from: number): void {
    const heap = this.#heap
    let at = from
    while (at > 0) {
      const parentAt = (at - 1) >> 1
      const parent = heap[parentAt]!
      if (!this.#precedes(item, parent)) break
      heap[at] = parent
      parent.position = at
      at = parentAt
    }
    heap[at] = item
    item.position = at
  }

  #siftDown(item: T, from: number): void {
    const heap = this.#heap
    const count = heap.length
    let at = from
    for (;;) {
      let childAt = 2 * at + 1
      if (childAt >= count) break
      const rightAt = childAt + 1
      if (rightAt < count && this.#precedes(heap[rightAt]!, heap[childAt]!)) childAt = rightAt
      const child = heap[childAt]!
      if (!this.#precedes(child, item)) break
      heap[at] = child
      child.position = at
      at = childAt
    }
    heap[at] = item
    item.position = at
  }
}
