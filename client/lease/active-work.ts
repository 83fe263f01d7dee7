/**
 * The work that is running under each fencing token, and the drains that wait for it. `handover()` and
 * `close({ release: true })` each drain a lease before they free it, so that the next holder does not overlap with its work.
 *
 * Invariant: a drain ends in the same synchronous step as the last task that it waits for. No task can start between the
 * two, and drains of one lease end in the order in which they began.
 */

import type { Candidate } from './callers.js'

const NO_TASKS: ReadonlySet<Task> = new Set()

/** One piece of running work. */
export interface Task {
  /** Set for the function of `withLease()` or a round of `lead()`, and null for `run()` and `hold()`. */
  readonly main: MainWork | null
}

export interface MainWork extends Candidate {
  /** Aborts the work's signal. Such work may run until then. */
  interrupt(reason: Error): void
}

export interface DrainOptions {
  /** Set by a handover: the reason with which to interrupt tasks, once only those that can be interrupted are left. */
  readonly interruption?: () => Error
  /** Called when a task has stopped, while the drain still counts it as running. */
  readonly beforeLeave?: () => void
  /** Called once, with the tasks that the drain was still waiting for. */
  readonly onEnd: (running: readonly Task[]) => void
}

interface Drain extends DrainOptions {
  /** The tasks that it still waits for. */
  readonly tasks: Set<Task>
  /** How many of them cannot be interrupted. */
  uninterruptible: number
  readonly waiters: (() => void)[]
}

export class ActiveWork {
  readonly #tasks = new Map<number, Set<Task>>()
  /** Never has an empty set. */
  readonly #drains = new Map<number, Set<Drain>>()

  /** The caller must have checked that the lease is not draining. */
  enter(token: number, task: Task): void {
    this.#tasks.set(token, (this.#tasks.get(token) ?? new Set<Task>()).add(task))
  }

  /** Safe to call twice. */
  leave(token: number, task: Task): void {
    const tasks = this.#tasks.get(token)
    if (tasks?.delete(task) && tasks.size === 0) this.#tasks.delete(token)
    const drains = this.#drains.get(token)
    if (drains === undefined) return
    for (const drain of [...drains]) drain.beforeLeave?.()
    this.advance(token, [task])
  }

  tasksOf(token: number): ReadonlySet<Task> {
    return this.#tasks.get(token) ?? NO_TASKS
  }

  isDraining(token: number): boolean {
    return this.#drains.has(token)
  }

  drainingTokens(): number[] {
    return [...this.#drains.keys()]
  }

  /** Adds a drain, which does nothing until `advance` is called. Returns a function that ends it early. */
  drain(token: number, options: DrainOptions): () => void {
    const tasks = new Set(this.tasksOf(token))
    const uninterruptible = [...tasks].filter(({ main }) => main === null).length
    const drain: Drain = { ...options, tasks, uninterruptible, waiters: [] }
    this.#drains.set(token, (this.#drains.get(token) ?? new Set<Drain>()).add(drain))
    return () => this.#end(token, drain)
  }

  /** Makes the lease's drains stop waiting for these tasks, and ends those that have none left. */
  advance(token: number, done: readonly Task[] = []): void {
    const drains = [...(this.#drains.get(token) ?? [])]
    for (const drain of drains) {
      for (const task of done) if (drain.tasks.delete(task) && task.main === null) drain.uninterruptible--
    }
    for (const drain of drains) {
      if (drain.tasks.size === 0) this.#end(token, drain)
      else if (drain.uninterruptible === 0 && drain.interruption !== undefined)
        for (const task of [...drain.tasks]) task.main!.interrupt(drain.interruption())
    }
  }

  /** Ends every drain, whatever is still running. */
  abandon(): void {
    for (const [token, drains] of [...this.#drains]) for (const drain of [...drains]) this.#end(token, drain)
  }

  /** Resolves when the oldest drain of a lease that is draining has ended. */
  drainEnded(token: number): Promise<void> {
    const [oldest] = this.#drains.get(token)!
    return new Promise((resolve) => oldest!.waiters.push(resolve))
  }

  #end(token: number, drain: Drain): void {
    const drains = this.#drains.get(token)
    if (!drains?.delete(drain)) return
    if (drains.size === 0) this.#drains.delete(token)
    const running = [...drain.tasks]
    drain.tasks.clear()
    drain.onEnd(running)
    for (const waiter of drain.waiters) waiter()
  }
}
