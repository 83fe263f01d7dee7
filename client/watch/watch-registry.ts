/** Routes pushes to the subscriptions on the current connection, by the id of the request that opened each. */

import type { Op, Push } from '@leasehold/protocol'
import { type RequestDeps, sendRequest } from '../rpc/request.js'
import type { ConnectionManager } from '../transport/connection-manager.js'

/** What a watch of leases or of a pool needs. */
export interface SubscriptionDeps extends RequestDeps {
  readonly timeoutMs: number
  readonly connections: ConnectionManager
  readonly watches: WatchRegistry
}

/** Ends the subscription that request `id` opened (0: none) on the member. Best effort. */
export function unsubscribe(deps: SubscriptionDeps, op: Op, id: number): void {
  if (id === 0 || !deps.connections.open) return
  const request = { op, body: () => [id], read: () => undefined, keepAlive: false }
  sendRequest(deps, request, { timeoutMs: deps.timeoutMs }).catch(() => {})
}

export interface Subscriber {
  event(cursor: string, fields: readonly unknown[]): void
  /** The member ended the subscription. `code` is an error's wire code. */
  ended(code: number, detail: string): void
  /** The connection was lost, and the subscription with it. */
  lost(): void
}

export class WatchRegistry {
  readonly #byId = new Map<number, Subscriber>()

  add(id: number, subscriber: Subscriber): void {
    this.#byId.set(id, subscriber)
  }
  remove(id: number): void {
    this.#byId.delete(id)
  }

  push(push: Push): void {
    if (push[0] === 'event') this.#byId.get(push[1])?.event(push[2], push[3])
    else if (push[0] === 'watchEnd') this.#byId.get(push[1])?.ended(push[2], push[3])
  }

  lost(): void {
    const all = [...this.#byId.values()]
    this.#byId.clear()
    for (const subscriber of all) subscriber.lost()
  }
}
