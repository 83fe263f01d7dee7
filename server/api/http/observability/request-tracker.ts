/**
 * Finishes every HTTP request's span exactly once, when the response is sent or the connection closes, so that the
 * counters of received and finished requests add up. Keeps no reference to a finished request.
 */
import type { Socket } from 'node:net'
import type { FastifyRequest } from 'fastify'
import type { Context } from '../context.js'
import { finishSpan } from './request-span.js'

export class RequestTracker {
  readonly #context: Context
  /** Unfinished requests by connection. Pipelining allows several. */
  readonly #open = new WeakMap<Socket, Set<FastifyRequest>>()

  constructor(context: Context) {
    this.#context = context
  }

  /** Call before any check can reject the request. Routes without an `op` are counted only if they fail. */
  begin(request: FastifyRequest): void {
    const { op } = request.span.config
    if (op === undefined) return
    request.span.op = op
    this.#context.telemetry.received(1)
    this.#openRequestsOf(request.raw.socket).add(request)
  }

  end(request: FastifyRequest, status: number): void {
    this.#open.get(request.raw.socket)?.delete(request)
    finishSpan(this.#context, request, status)
  }

  #openRequestsOf(socket: Socket): Set<FastifyRequest> {
    const known = this.#open.get(socket)
    if (known !== undefined) return known
    const open = new Set<FastifyRequest>()
    this.#open.set(socket, open)
    // Deferred so that an event stream, which also ends on `close`, can report its own outcome first.
    socket.once('close', () => this.#context.clock.next(() => this.#onDisconnect(open)))
    return open
  }

  #onDisconnect(open: Set<FastifyRequest>): void {
    for (const request of open) {
      request.span.disconnected = true
      finishSpan(this.#context, request, 0)
    }
    open.clear()
  }
}
