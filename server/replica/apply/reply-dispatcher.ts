/**
 * Passes replies to their recipients in order, and flushes each recipient once per batch. A recipient that throws is
 * detached. A detached recipient receives nothing more, although its commands still execute.
 */
import type { Recipient } from '../replica.js'

export class ReplyDispatcher {
  #unflushed = new Set<Recipient>()
  /** The unflushed recipients that are flushed first. */
  readonly #urgent = new Set<Recipient>()
  #last: Recipient | null = null
  /** Recipients that were detached with commands in flight. Almost always empty, which makes the check cheap. */
  readonly #detached = new Set<Recipient>()
  readonly #detachQueue: { readonly to: Recipient; readonly throughBatch: number }[] = []
  readonly #onError: (to: Recipient, error: unknown) => void

  /** `onError` is called for a recipient that threw, and must detach it. */
  constructor(onError: (to: Recipient, error: unknown) => void) {
    this.#onError = onError
  }

  /** Stops replying to a recipient. All of its commands are in batches up to `throughBatch`. */
  detach(to: Recipient, throughBatch: number): void {
    this.#unflushed.delete(to)
    this.#urgent.delete(to)
    if (this.#last === to) this.#last = null
    if (this.#detached.has(to)) return
    this.#detached.add(to)
    this.#detachQueue.push({ to, throughBatch })
  }

  isDetached(to: Recipient): boolean {
    return this.#detached.size > 0 && this.#detached.has(to)
  }

  /** All batches up to `batch` have been answered: forgets detached recipients that have no commands in later ones. */
  forgetThrough(batch: number): void {
    while (this.#detachQueue.length > 0 && this.#detachQueue[0]!.throughBatch <= batch) {
      this.#detached.delete(this.#detachQueue.shift()!.to)
    }
  }

  send(to: Recipient, id: number, attempt: number, code: number, fields: readonly unknown[]): void {
    if (this.isDetached(to)) return
    try {
      to.reply(id, attempt, code, fields)
    } catch (error) {
      this.#onError(to, error)
      return
    }
    if (to === this.#last) return
    this.#last = to
    this.#unflushed.add(to)
  }

  /**
   * Replies to a waiter whose wait has ended, and flushes it before other recipients. The rest of the queue waits for
   * its claim, which should not arrive behind the other clients' next commands.
   */
  sendUrgent(to: Recipient, id: number, attempt: number, code: number, fields: readonly unknown[]): void {
    this.send(to, id, attempt, code, fields)
    if (this.#unflushed.has(to)) this.#urgent.add(to)
  }

  flush(): void {
    this.#last = null
    for (const to of this.#urgent) this.#flushOne(to)
    for (const to of this.#unflushed) this.#flushOne(to)
    // Replaced, not cleared: the discarded tables of a long-lived Set become old-generation garbage.
    this.#unflushed = new Set()
  }

  #flushOne(to: Recipient): void {
    this.#urgent.delete(to)
    this.#unflushed.delete(to)
    try {
      to.flush()
    } catch (error) {
      this.#onError(to, error)
    }
  }
}
