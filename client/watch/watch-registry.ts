/** Routes pushes to the subscriptions on the current connection, by the id of the request that opened each. */

import type { PushHandlers, WATCH_OPS } from '@leasehold/protocol'
import { ignore, type RequestDeps, sendRequest } from '../rpc/request.js'
import type { ConnectionManager } from '../transport/connection-manager.js'

/** What a watch of leases or of a pool needs. */
export interface SubscriptionDeps extends RequestDeps {
  readonly timeoutMs: number
  readonly connections: ConnectionManager
  readonly watches: WatchRegistry
}

type Unwatch = (typeof WATCH_OPS)['unwatch' | 'poolUnwatch']

/** Ends the subscription that request `id` opened (0: none) on the member. Best effort. */
export function unsubscribe(deps: SubscriptionDeps, operation: Unwatch, id: number): void {
  if (id === 0 || !deps.connections.open) return
  const request = { operation, args: { watchId: id }, ok: ignore, keepAlive: false }
  sendRequest(deps, { timeoutMs: deps.timeoutMs }, request).catch(() => {})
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

  readonly pushes: PushHandlers = {
    event: (id, cursor, event) => this.#byId.get(id)?.event(cursor, event),
    watchEnd: (id, code, detail) => this.#byId.get(id)?.ended(code, detail),
  }

  lost(): void {
    const all = [...this.#byId.values()]
    this.#byId.clear()
    for (const subscriber of all) subscriber.lost()
  }
}
