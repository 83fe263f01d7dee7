/**
 * Maps each queued acquire to the recipient of its final reply. The queue itself is replicated state; this mapping is
 * local to the member and must not outlive the recipient's connection.
 */
import type { WaiterId } from '@leasehold/protocol'
import type { Recipient } from '../replica.js'

interface Attached {
  readonly to: Recipient
  readonly id: number
  readonly attempt: number
}

export class WaiterRegistry {
  readonly #byWaiter = new Map<WaiterId, Attached>()
  readonly #byRecipient = new Map<Recipient, Set<WaiterId>>()

  /** Routes the waiter's reply to this attempt. Returns the attempt it replaces, if that had another recipient. */
  attach(waiter: WaiterId, attached: Attached): Attached | null {
    const before = this.remove(waiter)
    this.#byWaiter.set(waiter, attached)
    let waiters = this.#byRecipient.get(attached.to)
    if (waiters === undefined) {
      waiters = new Set()
      this.#byRecipient.set(attached.to, waiters)
    }
    waiters.add(waiter)
    return before !== null && before.to !== attached.to ? before : null
  }

  /** Removes and returns the waiters of a disconnected recipient. */
  detach(to: Recipient): readonly WaiterId[] {
    const waiters = this.#byRecipient.get(to)
    if (waiters === undefined) return []
    this.#byRecipient.delete(to)
    for (const waiter of waiters) this.#byWaiter.delete(waiter)
    return [...waiters]
  }

  /** Removes and returns all attachments. */
  drain(): readonly Attached[] {
    const all = [...this.#byWaiter.values()]
    this.#byWaiter.clear()
    this.#byRecipient.clear()
    return all
  }

  /** Removes a waiter and returns where to send its reply, or null if it is not attached to this member. */
  remove(waiter: WaiterId): Attached | null {
    const attached = this.#byWaiter.get(waiter)
    if (attached === undefined) return null
    this.#byWaiter.delete(waiter)
    const waiters = this.#byRecipient.get(attached.to)
    waiters?.delete(waiter)
    if (waiters?.size === 0) this.#byRecipient.delete(attached.to)
    return attached
  }
}
