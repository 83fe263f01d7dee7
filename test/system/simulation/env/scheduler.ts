/**
 * The event queue and true time of a simulation. Steps run one at a time, and all promises settle between steps. It
 * must never use real timers or I/O.
 */

export interface Scheduled {
  readonly timeMs: number
  readonly order: number
  /** Set to null to cancel. */
  task: (() => void) | null
}

const before = (a: Scheduled, b: Scheduled): boolean =>
  a.timeMs < b.timeMs || (a.timeMs === b.timeMs && a.order < b.order)

export class Scheduler {
  /** True time since the start of the simulation. No simulated clock shows it exactly. */
  nowMs = 0
  steps = 0
  #order = 0
  /** A binary heap. */
  readonly #heap: Scheduled[] = []

  at(timeMs: number, task: () => void): Scheduled {
    const item: Scheduled = { timeMs: Math.max(timeMs, this.nowMs), order: this.#order++, task }
    this.#push(item)
    return item
  }

  after(delayMs: number, task: () => void): Scheduled {
    return this.at(this.nowMs + delayMs, task)
  }

  /** Resolves after `delayMs` of true time. */
  sleep(delayMs: number): Promise<void> {
    return new Promise((resolve) => this.after(delayMs, resolve))
  }

  /**
   * Runs until `done` returns true or the queue is empty. `settled` runs after each step and its promises.
   * process.nextTick separates the steps: it waits for microtasks and is far cheaper than an event-loop iteration.
   */
  run(done: () => boolean, settled: (orderOfStep: number) => void): Promise<void> {
    return new Promise((resolve, reject) => {
      let order = 0
      const step = (): void => {
        try {
          settled(order)
          const next = done() ? null : this.#pop()
          if (next === null) {
            resolve()
            return
          }
          this.nowMs = next.timeMs
          this.steps++
          order = next.order
          next.task!()
          queueMicrotask(tick)
        } catch (error) {
          reject(error)
        }
      }
      const tick = (): void => process.nextTick(step)
      queueMicrotask(tick)
    })
  }

  #push(item: Scheduled): void {
    const heap = this.#heap
    let at = heap.length
    while (at > 0) {
      const parent = (at - 1) >> 1
      if (!before(item, heap[parent]!)) break
      heap[at] = heap[parent]!
      at = parent
    }
    heap[at] = item
  }

  /** Removes and returns the next step that was not cancelled. */
  #pop(): Scheduled | null {
    while (this.#heap.length > 0) {
      const first = this.#heap[0]!
      const last = this.#heap.pop()!
      if (this.#heap.length > 0) this.#sink(last)
      if (first.task !== null) return first
    }
    return null
  }

  #sink(item: Scheduled): void {
    const heap = this.#heap
    const half = heap.length >> 1
    let at = 0
    while (at < half) {
      let child = 2 * at + 1
      if (child + 1 < heap.length && before(heap[child + 1]!, heap[child]!)) child++
      if (!before(heap[child]!, item)) break
      heap[at] = heap[child]!
      at = child
    }
    heap[at] = item
  }
}
