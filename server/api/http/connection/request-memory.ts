/**
 * Counts open HTTP requests in the memory budget for clients, and large responses in that for send buffers. A request
 * is in flight from its headers on, and becomes long-lived once it turns out to wait or to stream. Its memory belongs to
 * its connection's account, so it is freed even if no response is ever sent.
 */
import { OP } from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import {
  CLIENT_BYTES,
  decodedBytes,
  headerBytes,
  type MemoryAccount,
  type MemoryUse,
  USE,
  useOf,
} from '../../intake/index.js'
import type { SlowReader } from '../../session/index.js'
import type { Context } from '../context.js'
import type { ConnectionLimit } from './connection-limit.js'

/** A smaller response fits the kernel's buffer, unless the client pipelines requests, which Node.js then stops reading. */
const LARGE_RESPONSE_BYTES = 16_384

interface Charge {
  readonly account: MemoryAccount
  use: MemoryUse
  readonly bytes: number
}

declare module 'fastify' {
  interface FastifyRequest {
    charge: Charge | null
  }
}

export class RequestMemory {
  readonly #context: Context
  readonly #connections: ConnectionLimit

  constructor(context: Context, connections: ConnectionLimit) {
    this.#context = context
    this.#connections = connections
  }

  /** Call before the body is read. Throws ProtocolError OVERLOADED. */
  begin(request: FastifyRequest): void {
    const { intake, limits } = this.#context
    const { raw, headers, span } = request
    const account = this.#connections.accountOf(raw.socket)
    if (account === undefined) return
    const { op, ignoresConnectionLimit } = request.span.config
    const declared = headers['transfer-encoding'] === undefined ? Number(headers['content-length'] ?? 0) : Infinity
    const bodyBytes = decodedBytes(Math.min(declared, limits.bodyBytesMax))
    const bytes = CLIENT_BYTES.httpRequest + headerBytes(raw) + bodyBytes
    const use = typeof op === 'number' ? useOf(op) : USE.write
    if (ignoresConnectionLimit !== true && !intake.memory.admits(use, bytes)) {
      if (typeof op === 'number') intake.requestLog.countRejected(op, span.loadShedding.attempt, 'bound', span)
      throw intake.memory.rejection(use)
    }
    account.add(use, bytes)
    request.charge = { account, use, bytes }
  }

  /** Call once the body is validated. Throws ProtocolError LIMIT_REACHED if the request may wait, and has no room to. */
  beforeHandler(request: FastifyRequest, reply: FastifyReply): void {
    const { charge } = request
    const use = longLivedUse(request)
    if (charge === null || use === null) return
    const { memory } = this.#context.intake
    const { account, bytes } = charge
    account.add(charge.use, -bytes)
    request.charge = null
    try {
      memory.check(use, bytes)
      if (use === USE.waitingTake) this.#connections.checkWaitingTake()
    } catch (error) {
      // Otherwise the idle connections of rejected clients would take the room that is left for lease holders.
      reply.header('connection', 'close')
      throw error
    }
    account.add(use, bytes)
    charge.use = use
    request.charge = charge
  }

  /** Returns the payload to send. A large one is moved off the heap, since it stays until the client has read it. */
  beforeSend({ raw: { socket } }: FastifyRequest, { raw }: FastifyReply, payload: unknown): unknown {
    if (typeof payload !== 'string' && !Buffer.isBuffer(payload)) return payload
    if (payload.length < LARGE_RESPONSE_BYTES || socket.destroyed) return payload
    const { sendBuffers } = this.#context.sessions
    const bytes = typeof payload === 'string' ? Buffer.from(payload) : payload
    const reader: SlowReader = { disconnect: () => socket.destroy() }
    const remove = (): void => {
      socket.off('close', remove)
      sendBuffers.remove(reader)
    }
    socket.setMaxListeners(0).once('close', remove)
    raw.once('finish', remove)
    sendBuffers.update(reader, bytes.length, 1)
    return bytes
  }
}

/** Frees a request's memory. Idempotent. */
export function endRequestMemory(request: FastifyRequest): void {
  const { charge } = request
  if (!charge) return
  charge.account.add(charge.use, -charge.bytes)
  request.charge = null
}

function longLivedUse({ span: { op }, body }: FastifyRequest): MemoryUse | null {
  if (op === OP.watch) return USE.watch
  if (op !== OP.take && op !== OP.acquire) return null
  if (!(body as { readonly waitMs?: number } | undefined)?.waitMs) return null
  return op === OP.take ? USE.waitingTake : USE.waitingAcquire
}
