/**
 * `POST /v1/batch` carries many requests of a JSON session in one HTTP request. Each is admitted, authorized and answered
 * on its own, and its response is streamed as soon as it is known. protocol/spec/http.md has the format.
 */
import type { OutgoingHttpHeaders } from 'node:http'
import { invalidArgument, ProtocolError } from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import * as Type from 'typebox'
import { type Admission, type AuthContext, type Denial, type ReplySink, RequestDispatcher } from '../../intake/index.js'
import type { SlowReader } from '../../session/index.js'
import type { App, Context } from '../context.js'
import { requesterOf } from '../dispatch/mutation.js'
import type { TakeOperation } from '../dispatch/request-types.js'
import { HTTP_LIMITS } from '../limits.js'
import { NoQuery } from '../schemas/common.js'
import { canServe, checkRequest, type SessionRequest } from './requests.js'
import { responseOfDecision, responseOfReply, type SessionResponse } from './responses.js'

const BatchBody = Type.Array(Type.Unknown(), { maxItems: HTTP_LIMITS.batchRequestsMax })

/** Ignoring one of these would execute a retry twice, or a request in the wrong cluster. */
const PER_REQUEST_HEADERS = [
  ['Idempotency-Key', 'idempotencyKey'],
  ['Leasehold-Cluster-Id', 'clusterId'],
] as const

export function batchRoute(app: App, context: Context): void {
  app.post(
    '/v1/batch',
    {
      config: { ignoresAccept: true, needs: 'by name' },
      schema: { hide: true, querystring: NoQuery, body: BatchBody },
    },
    (request, reply) => {
      for (const [header, field] of PER_REQUEST_HEADERS)
        if (request.headers[header.toLowerCase()] !== undefined)
          throw invalidArgument(`${header} does not apply to a batch; set the ${field} of each request instead`)
      const requests = request.body.map((fields) => servedRequestOf(context, request.span.auth, fields))
      new Batch(context, request, reply.hijack(), requests).start()
    },
  )
}

/** Null for a request that is left to its own route. */
function servedRequestOf(context: Context, auth: AuthContext, fields: unknown): SessionRequest | null {
  try {
    return canServe(context) ? checkRequest(context, auth, fields) : null
  } catch (error) {
    if (error instanceof ProtocolError) return null
    throw error
  }
}

class Batch implements ReplySink, SlowReader {
  readonly #context: Context
  readonly #request: FastifyRequest
  readonly #reply: FastifyReply
  readonly #requests: readonly (SessionRequest | null)[]
  readonly #dispatcher: RequestDispatcher
  #unanswered: number
  /** The lines since the last flush. */
  #lines = ''
  #queuedWrites = 0
  #cancelTimer = (): void => {}

  constructor(
    context: Context,
    request: FastifyRequest,
    reply: FastifyReply,
    requests: readonly (SessionRequest | null)[],
  ) {
    const { auth } = request.span
    this.#context = context
    this.#request = request
    this.#reply = reply
    this.#requests = requests
    this.#unanswered = requests.length
    this.#dispatcher = new RequestDispatcher(context.intake, { principal: auth.principal, scope: request.id }, this, {
      transport: 'jsonSession',
      auth,
    })
  }

  start(): void {
    const { clock, limits, sessions, telemetry } = this.#context
    const { bytes, loadShedding, onDisconnect } = requesterOf(this.#request)
    const { raw } = this.#reply
    const stopListening = onDisconnect(() => {
      this.#stop()
      sessions.sendBuffers.remove(this)
    })
    raw.once('finish', stopListening)
    raw.writeHead(200, {
      ...(this.#reply.getHeaders() as OutgoingHttpHeaders),
      'content-type': 'application/x-ndjson',
      'x-accel-buffering': 'no',
    })
    this.#cancelTimer = clock.after(limits.answerMs, () => this.#end())
    const bodyBytes = Math.ceil(bytes / this.#requests.length)
    const { criticality } = loadShedding
    this.#dispatcher.beginFrame()
    for (const [id, request] of this.#requests.entries()) {
      if (request === null) this.#add(id, null)
      else {
        telemetry.received(1)
        this.#dispatcher.submit(request.operation, {
          id,
          attempt: 1,
          remainingMs: request.remainingMs,
          bodyBytes,
          criticality,
        })
      }
    }
    this.#dispatcher.endFrame()
    this.flush()
  }

  answer(id: number, _attempt: number, code: number, fields: readonly unknown[]): void {
    const { operation } = this.#requests[id]!
    this.#add(id, responseOfReply(this.#context, operation, { code, fields }, { scope: this.#request.id, id }))
  }

  decided(id: number, decision: Admission | Denial): void {
    const operation = this.#requests[id]!.operation as TakeOperation
    this.#add(id, responseOfDecision(this.#context, operation, decision, { scope: this.#request.id, id }))
  }

  flush(): void {
    if (this.#dispatcher.closed) return
    if (this.#unanswered === 0) this.#end()
    else if (this.#lines !== '') this.#write()
  }

  disconnect(): void {
    this.#request.raw.socket.destroy()
  }

  #add(index: number, response: SessionResponse | null): void {
    const line =
      response === null
        ? { index, executed: false }
        : { index, status: response[0], headers: response[1], body: response[2] }
    this.#lines += `${JSON.stringify(line)}\n`
    this.#unanswered--
  }

  #write(): void {
    // A string would stay on the heap until the client has read it.
    this.#reply.raw.write(Buffer.from(this.#lines), () => this.#countBacklog(-1))
    this.#lines = ''
    this.#countBacklog(1)
  }

  #countBacklog(writes: number): void {
    this.#queuedWrites += writes
    const isSent = this.#queuedWrites === 0 || this.#request.raw.socket.destroyed
    this.#context.sessions.sendBuffers.update(this, isSent ? 0 : this.#reply.raw.writableLength, this.#queuedWrites)
  }

  /** The outcome of a request that has no line by now is unknown. */
  #end(): void {
    this.#stop()
    if (this.#lines !== '') this.#write()
    this.#reply.raw.end()
  }

  #stop(): void {
    this.#cancelTimer()
    this.#dispatcher.close()
  }
}
