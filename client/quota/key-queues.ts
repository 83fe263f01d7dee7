/** The waiting takes of one per-key quota: a KeyQueue for each key that has any, and the limits on their number. */

import { takeItem } from '@leasehold/protocol'
import { abortedError, checked, closedError } from '../errors.js'
import type { RequestOptions } from '../rpc/request.js'
import { POLL_MS } from './exhaustion-cache.js'
import { type KeyCost, KeyQueue, type KeyQueueDeps, type KeyQueueOwner } from './key-queue.js'
import type { Pause } from './pause.js'
import { tooManyWaitingError } from './results.js'
import { WAITING_MAX } from './take-queue.js'
import type { Admission } from './types.js'

/** Well below WAITING_MAX, so that one exhausted key cannot lock out the others. */
const WAITING_PER_KEY_MAX = 10_000
/** Polls slow down as more keys wait, to about 200 per second in all. */
const POLL_MS_PER_KEY = 5

export class KeyQueues implements KeyQueueOwner {
  readonly quota: string
  readonly #deps: KeyQueueDeps
  readonly #pause: Pause
  /** By key. A key has one queue, unless `#queueFor` separates its plans. */
  readonly #queues = new Map<string, KeyQueue[]>()
  #waiting = 0

  constructor(deps: KeyQueueDeps, quota: string, pause: Pause) {
    this.#pause = pause
    this.#deps = deps
    this.quota = quota
  }

  get pollMs(): number {
    return Math.max(POLL_MS, this.#queues.size * POLL_MS_PER_KEY)
  }

  get heldUntilMs(): number {
    return this.#pause.requestedUntilMs
  }

  /** Waits for the key's tokens. Exhaustion is a result, not an error. */
  async take(key: string, cost: KeyCost, options: RequestOptions): Promise<Admission> {
    checked(() => takeItem(this.quota, cost.tokens, key, cost.plan))
    if (options.signal?.aborted) throw abortedError(options.signal, 'no')
    const queues = this.#queues.get(key) ?? []
    const queue = this.#queueFor(queues, cost.plan) ?? new KeyQueue(this.#deps, this, key)
    if (queue.size >= WAITING_PER_KEY_MAX) throw tooManyWaitingError(queue.size, `one key of quota ${this.quota}`)
    if (this.#waiting >= WAITING_MAX) throw tooManyWaitingError(this.#waiting, `quota ${this.quota}`)
    if (!queues.includes(queue)) this.#queues.set(key, [...queues, queue])
    this.#count(1)
    try {
      return await queue.add(cost, options)
    } finally {
      this.#count(-1)
    }
  }

  /** Makes the takes of one key, or of all keys, ask again now. */
  wake(key?: string): void {
    for (const queue of key === undefined ? this.#all() : (this.#queues.get(key) ?? [])) queue.wake()
  }

  idle(queue: KeyQueue): void {
    const others = this.#queues.get(queue.key)?.filter((other) => other !== queue) ?? []
    if (others.length > 0) this.#queues.set(queue.key, others)
    else this.#queues.delete(queue.key)
  }

  close(): void {
    for (const queue of this.#all()) queue.failAll(closedError('no'))
  }

  #all(): readonly KeyQueue[] {
    return [...this.#queues.values()].flat()
  }

  /** A take may wait weeks for its plan's allowance. Takes under another plan, as after an upgrade, must pass it. */
  #queueFor(queues: readonly KeyQueue[], plan: string | undefined): KeyQueue | undefined {
    if (this.#deps.abandonedTakes.isCounted(this.quota) !== true) return queues[0]
    return queues.find((queue) => queue.size === 0 || queue.plan === plan)
  }

  /** Waiting takes keep the process alive, even if no request is in flight. */
  #count(change: 1 | -1): void {
    this.#waiting += change
    this.#deps.calls.setWaiter(this, this.#waiting > 0)
  }
}
