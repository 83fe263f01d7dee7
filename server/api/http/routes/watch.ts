/**
 * Streams history events as server-sent events. Each event's ID is its cursor, so a browser resumes automatically.
 * Buffering for a slow client is bounded.
 */
import {
  type ChainedEvent,
  checkPrefix,
  ERRORS,
  type ErrorCode,
  encodeCursor,
  FAILURE,
  OP,
  type ProblemFacts,
  ProtocolError,
} from '@leasehold/protocol'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { type AuthContext, catchUpTo, historyIdOf } from '../../intake/index.js'
import type { SlowReader, Watch, WatchSink } from '../../session/index.js'
import type { App, Context } from '../context.js'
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
        operationId: 'watchHistory',
        summary: 'Stream history events as server-sent events',
        description:
          'The stream starts after the cursor in the header Last-Event-ID, or else in `after`. Without either, ' +
          'it starts with the next event. The server sends a comment every 15 s, so reconnect after a longer ' +
          'silence. A stream that fails sends an `end` event with a problem document.\n\n' +
          "To track a lease's state, read the lease after the response's headers have arrived. Every change is " +
          'then in that read or in the stream.\n\n' +
          'In a browser, read the lease at each `open` event. Call addEventListener for each event type, because ' +
          '`onmessage` does not fire. EventSource does not reconnect after an HTTP error, so a request that ' +
          'accepts only `text/event-stream` gets a 503 as an `end` event.',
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
        // If the client has already disconnected, nothing would ever close the stream.
        if (request.raw.socket.closed) return reply.hijack()
        admitRead(context, request, 'the watch was not admitted; retry later')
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

/** Sends a transient error to an EventSource as a stream, so that it reconnects. Rethrows in all other cases. */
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
  request.span.setOutcome(ERRORS[error.code].wire, FAILURE.encode({ detail: error.message, retryAfterMs }))
  const rejection = problem(error.code, error.message, { requestId: request.id, ...error.facts }, retryAfterMs)
  return reply.type('text/event-stream; charset=utf-8').send(problemAsEventStream(rejection, cursor))
}

/** A client that reads nothing for more than this many heartbeats is disconnected. */
const STALLED_HEARTBEATS_MAX = 2

class WatchStream implements WatchSink, SlowReader {
  readonly #context: Context
  readonly #request: FastifyRequest
  readonly #reply: FastifyReply
  readonly #onClosed: () => void
  #watch: Watch | null = null
  /** Heartbeats that found the stream congested since it last drained. */
  #stalledHeartbeats = 0
  #queuedWrites = 0

  constructor(context: Context, request: FastifyRequest, reply: FastifyReply, onClosed: () => void) {
    this.#context = context
    this.#request = request
    this.#reply = reply
    this.#onClosed = onClosed
  }

  /** Throws ProtocolError before sending anything if the watch cannot start from the cursor. */
  open(prefix: string, cursor: string | null): void {
    const raw = this.#reply.raw
    try {
      this.#watch = this.#context.sessions.feed.open(
        { prefix, cursor, pools: true, access: true, schedules: true },
        this,
      )
    } catch (error) {
      this.#onClosed()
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
      this.#stalledHeartbeats = 0
      this.#watch?.wake()
    })
    raw.once('close', () => this.#end())
    // A write to a closing connection can fail. That only ends the stream.
    raw.on('error', () => this.#end())
  }

  get auth(): AuthContext {
    return this.#request.span.auth
  }

  /** True only if a `drain` event will follow, because nothing else wakes the watch. */
  get congested(): boolean {
    const { raw } = this.#reply
    const { limits, sessions } = this.#context
    return (
      raw.writableNeedDrain && (raw.writableLength > limits.streamBufferBytes || sessions.sendBuffers.isCongested(this))
    )
  }

  events(events: readonly ChainedEvent[]): void {
    const historyId = historyIdOf(this.#context.replica)
    let text = ''
    for (const event of events)
      text += `id: ${encodeCursor(historyId, event.seq)}\nevent: ${event.type}\ndata: ${JSON.stringify(eventBody(event, historyId))}\n\n`
    // A string would stay on the heap until the client has read it.
    this.#reply.raw.write(Buffer.from(text), this.#onWritten)
    this.#queuedWrites++
    this.#countBacklog()
  }

  readonly #onWritten = (): void => {
    this.#queuedWrites--
    this.#countBacklog()
  }

  #countBacklog(): void {
    if (this.#watch === null) return
    this.#context.sessions.sendBuffers.update(this, this.#reply.raw.writableLength, this.#queuedWrites)
  }

  disconnect(): void {
    this.#reply.raw.destroy()
    this.#end()
  }

  end(code: ErrorCode, detail: string, facts?: ProblemFacts): void {
    this.#reply.raw.end(`event: end\ndata: ${JSON.stringify(problem(code, detail, { ...facts }))}\n\n`)
    this.#end()
  }

  /** Sends a keep-alive comment, or drops a stalled client and its buffer. It can resume from its last event ID. */
  heartbeat(): void {
    const { raw } = this.#reply
    if (!this.congested) raw.write(': still here\n\n')
    else if (++this.#stalledHeartbeats > STALLED_HEARTBEATS_MAX) {
      this.#context.telemetry.connectionRejected('slow')
      raw.destroy()
    }
  }

  /** Ends the stream at shutdown. The client resumes from its last event ID. */
  close(): void {
    this.#reply.raw.end()
    this.#end()
  }

  #end(): void {
    if (this.#watch === null) return
    this.#watch.close()
    this.#watch = null
    this.#context.sessions.sendBuffers.remove(this)
    finishSpan(this.#context, this.#request, 200)
    this.#onClosed()
  }
}
