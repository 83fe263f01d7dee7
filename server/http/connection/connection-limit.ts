/**
 * Limits the number of client connections. A connection over the limit may send one request and is then closed. Health
 * and metrics requests are served, and all others get LIMIT_REACHED. Probes open a new connection for each request, so
 * a full member must still accept them.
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
    /** Serve this route even on a connection that is over the limit. */
    ignoresConnectionLimit?: boolean
  }
}

export class ConnectionLimit {
  readonly #limits: HttpLimits
  readonly #telemetry: Telemetry
  readonly #withinLimit = new Set<Socket>()
  /** Connections over the limit, oldest first. */
  readonly #overLimit = new Set<Socket>()

  constructor(server: Server, limits: HttpLimits, telemetry: Telemetry) {
    this.#limits = limits
    this.#telemetry = telemetry
    server.on(readyEventOf(server), (socket: Socket) => this.#onConnection(socket))
  }

  /** Open connections, including those over the limit. */
  get count(): number {
    return this.#withinLimit.size + this.#overLimit.size
  }

  /** Whether the request's connection is over the limit, and must be closed after its first response. */
  isOverLimit({ raw }: FastifyRequest): boolean {
    return this.#overLimit.has(raw.socket)
  }

  /** Throws ProtocolError LIMIT_REACHED if the connection is over the limit and the route is not exempt. */
  check(request: FastifyRequest): void {
    if (!this.isOverLimit(request) || request.routeOptions.config.ignoresConnectionLimit === true) return
    this.#telemetry.connectionRejected('connections')
    throw new ProtocolError('LIMIT_REACHED', `this member allows at most ${this.#limits.connectionsMax} connections`)
  }

  #onConnection(socket: Socket): void {
    // A socket that is reinjected after an ignored upgrade emits the event a second time.
    if (this.#withinLimit.has(socket) || this.#overLimit.has(socket)) return
    const group = this.#withinLimit.size < this.#limits.connectionsMax ? this.#withinLimit : this.#overLimit
    group.add(socket)
    socket.once('close', () => group.delete(socket))
    if (this.#overLimit.size > this.#limits.connectionsOverMax) this.#dropOldest()
  }

  /** Closes the oldest connection over the limit: it has been idle the longest. */
  #dropOldest(): void {
    const [oldest] = this.#overLimit
    this.#overLimit.delete(oldest!)
    this.#telemetry.connectionRejected('connections')
    oldest!.destroy()
  }
}
