/**
 * Counts connections. Past the cap one may still ask a single thing, and is then closed: whether the member lives, or how it does, it is told; of all
 * else it hears that there is no room. Must never let a full house keep a probe out, which opens a connection for each question.
 */
import type { Server } from 'node:http'
import type { Socket } from 'node:net'
import { ProtocolError } from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import type { Telemetry } from '../../ports/index.js'
import type { HttpLimits } from '../limits.js'
import { readyEventOf } from './ready-event.js'

declare module 'fastify' {
  interface FastifyContextConfig {
    /** Answered also where there is no room for anything else. */
    ignoresConnectionLimit?: boolean
  }
}

export class ConnectionLimit {
  readonly #limits: HttpLimits
  readonly #telemetry: Telemetry
  readonly #in = new Set<Socket>()
  /** Those past the cap, the oldest first. */
  readonly #over = new Set<Socket>()

  constructor(server: Server, limits: HttpLimits, telemetry: Telemetry) {
    this.#limits = limits
    this.#telemetry = telemetry
    server.on(readyEventOf(server), (socket: Socket) => this.#opened(socket))
  }

  /** Open ones, those past the cap as well. */
  get count(): number {
    return this.#in.size + this.#over.size
  }

  /** Whether this connection is one too many: it is closed with its first answer. */
  isOverLimit({ raw }: FastifyRequest): boolean {
    return this.#over.has(raw.socket)
  }

  /** Throws ProtocolError LIMIT_REACHED where a connection that is one too many asks for what has to wait. */
  check(request: FastifyRequest): void {
    if (!this.isOverLimit(request) || request.routeOptions.config.ignoresConnectionLimit === true) return
    this.#telemetry.connectionRefused('connections')
    throw new ProtocolError('LIMIT_REACHED', `at most ${this.#limits.connectionsMax} connections; this one is closed`)
  }

  #opened(socket: Socket): void {
    // One that was handed back is announced again.
    if (this.#in.has(socket) || this.#over.has(socket)) return
    const group = this.#in.size < this.#limits.connectionsMax ? this.#in : this.#over
    group.add(socket)
    socket.once('close', () => group.delete(socket))
    if (this.#over.size > this.#limits.connectionsOverMax) this.#dropOldest()
  }

  /** Whoever has said nothing for longest makes way. */
  #dropOldest(): void {
    const [oldest] = this.#over
    this.#over.delete(oldest!)
    this.#telemetry.connectionRefused('connections')
    oldest!.destroy()
  }
}
