/**
 * Keeps connections that have been silent past a timeout. A client whose event loop is blocked takes one step of its
 * handshake, and answers one ping, between two blocking steps of its work. Each may last a tenth of its lease's TTL.
 *
 * Invariant: at most `slowClientsMax` connections are kept, so a flood of silent ones gains only that many.
 */
import { LIMITS } from '@leasehold/protocol'
import type { Clock } from './clock.js'

export const SLOW_CLIENT_LIMITS = {
  /** For each timeout. Beyond it, the connection that has been silent longest is closed. */
  slowClientsMax: 1_024,
  /** How long after its timeout a connection is closed in any case. */
  slowClientMs: LIMITS.ttlMsMax / 10,
} as const

export type SlowClientLimits = { readonly [K in keyof typeof SLOW_CLIENT_LIMITS]: number }

export class SlowClients<Client> {
  readonly #clock: Pick<Clock, 'after'>
  readonly #limits: SlowClientLimits
  readonly #close: (client: Client) => void
  /** Oldest first, each with the function that cancels its timer. */
  readonly #clients = new Map<Client, () => void>()

  constructor(clock: Pick<Clock, 'after'>, limits: SlowClientLimits, close: (client: Client) => void) {
    this.#clock = clock
    this.#limits = limits
    this.#close = close
  }

  /** Call when the client's timeout has passed. Does nothing if it is already kept. */
  add(client: Client): void {
    if (this.#clients.has(client)) return
    const cancelTimer = this.#clock.after(this.#limits.slowClientMs, () => this.#giveUp(client))
    this.#clients.set(client, cancelTimer)
    if (this.#clients.size > this.#limits.slowClientsMax) this.#giveUp(this.#clients.keys().next().value!)
  }

  /** Call when the client has made progress, or has disconnected. */
  delete(client: Client): void {
    this.#clients.get(client)?.()
    this.#clients.delete(client)
  }

  #giveUp(client: Client): void {
    this.delete(client)
    this.#close(client)
  }
}
