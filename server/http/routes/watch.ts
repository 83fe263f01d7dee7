/**
 * The stream of changes as server-sent events. The id of an event is the cursor behind it, so that a browser resumes by
 * itself. Must never let events pile up for a reader that does not read.
 */
import {
  type ChainedEvent,
  checkPrefix,
  ERRORS,
  type ErrorCode,
  encodeCursor,
  OP,
  ProtocolError,
} from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { type AuthContext, catchUpTo } from '../../intake/index.js'
import type { Watch, WatchSink } from '../../session/index.js'
import type { App } from '../app.js'
import type { Context } from '../context.js'
import { admitRead } from '../dispatch/read.js'
import { finishSpan } from '../observability/request-span.js'
import { acceptsOnlyEventStream, problem, problemAsEventStream } from '../request/problem.js'
import { EventStream, responses, WatchQuery } from '../schemas/common.js'
import { eventBody } from './history.js'

export function watchRoutes(app: App, context: Context): void {
  const streams = new Set<WatchStream>()
  const stop = context.clock.every(context.limits.heartbeatMs, () => {
    for (const stream of streams) stream.heartbeat()
  })
  app.addHook('preClose', async () => {
    stop()
    for (const stream of [...streams]) stream.close()
  })
  app.get(
    '/v1/watch',
    {
      exposeHeadRoute: false,
      config: { op: OP.watch, needs: 'by name', ignoresAccept: true },
      schema: {
        summary: 'Changes as server-sent events, from a cursor or from now on',
        description: 'Resumes behind the header Last-Event-ID, which goes before the parameter after.',
        querystring: WatchQuery,
        response: responses(
          { 200: EventStream },
          ['CURSOR_COMPACTED', 'LIMIT_REACHED', 'NO_QUORUM'],
          'text/event-stream',
        ),
      },
    },
    async (request, reply) => {
      const prefix = checkPrefix(request.query.prefix ?? '', 'prefix')
      const resumed = request.headers['last-event-id']
      const cursor = (typeof resumed === 'string' && resumed !== '' ? resumed : request.query.after) ?? null
      try {
        await catchUpTo(context.replica, cursor)
        // Its reader may have gone meanwhile, and then nothing would ever end the stream.
        if (request.raw.socket.closed) return reply.hijack()
        admitRead(context, request, 'nothing is streamed; come back')
        request.span.waited = true
        const stream = new WatchStream(context, request, reply, () => streams.delete(stream))
        streams.add(stream)
        stream.open(prefix, cursor)
        return reply
      } catch (error) {
        return sendRetryableStream(context, request, reply, cursor, error)
      }
    },
  )
}

/** Of what is over in a while, a reader of events alone is told so that it comes back. Throws the rest on. */
function sendRetryableStream(
  context: Context,
  request: FastifyRequest,
  reply: FastifyReply,
  cursor: string | null,
  error: unknown,
): FastifyReply {
  const isTransient = error instanceof ProtocolError && ERRORS[error.code].status === 503
  if (!isTransient || !acceptsOnlyEventStream(request.headers.accept)) throw error
  const retryAfterMs = context.intake.retryAfterMs()
  request.span.setOutcome(ERRORS[error.code].wire, [error.message, retryAfterMs])
  const rejection = problem(error.code, error.message, { requestId: request.id }, retryAfterMs)
  return reply.type('text/event-stream; charset=utf-8').send(problemAsEventStream(rejection, cursor))
}

/** Heartbeats that a reader may let pass. */
const STALLED_HEARTBEATS_MAX = 2

class WatchStream implements WatchSink {
  readonly #context: Context
  readonly #request: FastifyRequest
  readonly #reply: FastifyReply
  readonly #closed: () => void
  #watch: Watch | null = null
  /** Heartbeats in a row that found its reader behind, and nothing read since the one before. */
  #stuck = 0

  constructor(context: Context, request: FastifyRequest, reply: FastifyReply, onClosed: () => void) {
    this.#context = context
    this.#request = request
    this.#reply = reply
    this.#closed = onClosed
  }

  /** Throws ProtocolError, with nothing sent, for a cursor from which it cannot begin. */
  open(prefix: string, cursor: string | null): void {
    const raw = this.#reply.raw
    try {
      this.#watch = this.#context.sessions.feed.open({ prefix, cursor, pools: true, access: true }, this)
    } catch (error) {
      this.#closed()
      throw error
    }
    this.#reply.hijack()
    raw.writeHead(200, {
      'content-type': 'text/event-stream; charset=utf-8',
      'cache-control': 'no-store',
      'x-accel-buffering': 'no',
      'x-request-id': this.#request.id,
    })
    raw.write(`retry: 1000\nid: ${this.#watch.cursor}\n: from here\n\n`)
    raw.on('drain', () => {
      this.#stuck = 0
      this.#watch?.wake()
    })
    raw.once('close', () => this.#end())
    // A write that a closing connection no longer takes is no event of its own.
    raw.on('error', () => this.#end())
  }

  get auth(): AuthContext {
    return this.#request.span.auth
  }

  /** Only where a drain will be told: nothing else wakes the watch. */
  get congested(): boolean {
    const { raw } = this.#reply
    return raw.writableNeedDrain && raw.writableLength > this.#context.limits.streamBufferBytes
  }

  events(events: readonly ChainedEvent[]): void {
    const { clusterId } = this.#context.replica.status
    let text = ''
    for (const event of events)
      text += `id: ${encodeCursor(clusterId, event.seq)}\nevent: ${event.type}\ndata: ${JSON.stringify(eventBody(event, clusterId))}\n\n`
    this.#reply.raw.write(text)
  }

  end(code: ErrorCode, detail: string): void {
    this.#reply.raw.end(`event: end\ndata: ${JSON.stringify(problem(code, detail))}\n\n`)
    this.#end()
  }

  /** Whoever reads nothing for long is given up, with what waits for him: he comes back with the id of the last event that he has. */
  heartbeat(): void {
    const { raw } = this.#reply
    if (!this.congested) raw.write(': still here\n\n')
    else if (++this.#stuck > STALLED_HEARTBEATS_MAX) {
      this.#context.telemetry.connectionRefused('slow')
      raw.destroy()
    }
  }

  /** The member goes. The reader comes back with the id of the last event. */
  close(): void {
    this.#reply.raw.end()
    this.#end()
  }

  #end(): void {
    if (this.#watch === null) return
    this.#watch.close()
    this.#watch = null
    finishSpan(this.#context, this.#request, 200)
    this.#closed()
  }
}
