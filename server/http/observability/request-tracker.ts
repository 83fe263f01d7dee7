/**
 * Every request over HTTP is told of once: when its answer has left, or when its connection has and nobody is there to read one. So what
 * came and what became of it add up. Must never keep a request after it was told of.
 */
import type { Socket } from 'node:net'
import type { FastifyRequest } from 'fastify'
import type { Context } from '../context.js'
import { finishSpan } from './request-span.js'

export class RequestTracker {
  readonly #context: Context
  /** Requests without an answer, by connection: there may be several, one behind the other. */
  readonly #open = new WeakMap<Socket, Set<FastifyRequest>>()

  constructor(context: Context) {
    this.#context = context
  }

  /** Before anything is judged. What is no unit of work (health, metrics) is not counted, unless it fails. */
  begin(request: FastifyRequest): void {
    const { op } = request.routeOptions.config
    if (op === undefined) return
    request.span.op = op
    this.#context.telemetry.received(1)
    this.#of(request.raw.socket).add(request)
  }

  end(request: FastifyRequest, status: number): void {
    this.#open.get(request.raw.socket)?.delete(request)
    finishSpan(this.#context, request, status)
  }

  #of(socket: Socket): Set<FastifyRequest> {
    const known = this.#open.get(socket)
    if (known !== undefined) return known
    const open = new Set<FastifyRequest>()
    this.#open.set(socket, open)
    // A stream that ends with its connection tells of itself, and has done so by then.
    socket.once('close', () => this.#context.clock.next(() => this.#gone(open)))
    return open
  }

  #gone(open: Set<FastifyRequest>): void {
    for (const request of open) {
      request.span.disconnected = true
      finishSpan(this.#context, request, 0)
    }
    open.clear()
  }
}
