/**
 * Answers clients while a member cannot serve yet: alive, not ready, and why. Holds the port until the real front takes it over,
 * and must never do more than that: it knows nothing of the cluster, and keeps nothing of what it reads.
 */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { Server as HttpsServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { HTTP_LIMITS } from '../http/limits.js'
import { handleClientError, rejectExpectation } from '../http/request/client-error.js'
import { acceptsOnlyEventStream, problem, problemAsEventStream } from '../http/request/problem.js'
import type { ClientPort } from '../tls/index.js'
import type { Address } from './address.js'

/** Whoever is told to come back comes back after so long. */
const RETRY_AFTER_MS = 1_000
const HEADERS = { 'cache-control': 'no-store', 'x-content-type-options': 'nosniff', connection: 'close' } as const

export class StartupResponder {
  readonly #host: string
  /** As asked for until it listened; then the port that the system chose, for good. */
  #port: number
  readonly #front: ClientPort | null
  #server: Server | HttpsServer | null = null
  #why = 'starting'

  /** `front`: null speaks plain HTTP. */
  constructor({ host, port }: Address, front: ClientPort | null = null) {
    this.#host = host
    this.#port = port
    this.#front = front
  }

  get address(): Address {
    return { host: this.#host, port: this.#port }
  }

  /** Rejects where it cannot listen. Does nothing while it is open. */
  async open(): Promise<void> {
    if (this.#server !== null) return
    const options = {
      maxHeaderSize: HTTP_LIMITS.headerBytesMax,
      headersTimeout: HTTP_LIMITS.headersMs,
      requestTimeout: HTTP_LIMITS.requestMs,
      connectionsCheckingInterval: HTTP_LIMITS.checkConnectionsMs,
    }
    const listener = (request: IncomingMessage, response: ServerResponse): void => {
      // Read to its end, or else whoever still sends may lose the answer with the connection.
      request.once('end', () => this.#answer(request, response)).resume()
    }
    const server = this.#front?.createServer(options, listener) ?? createServer(options, listener)
    server.maxConnections = HTTP_LIMITS.connectionsMax
    server.on('checkExpectation', rejectExpectation)
    server.on('clientError', handleClientError)
    // It keeps no process alive: what is waited for does.
    server.unref()
    await new Promise<void>((resolve, reject) => {
      server.once('error', reject)
      server.listen({ host: this.#host, port: this.#port }, () => {
        server.off('error', reject)
        server.on('error', () => undefined)
        resolve()
      })
    })
    this.#server = server
    this.#port = (server.address() as AddressInfo).port
  }

  /** Why nobody is served, for whoever asks from now on. */
  say(why: string): void {
    this.#why = why
  }

  /** The port is free when it resolves. Safe to call twice; it may be opened again. */
  async close(): Promise<void> {
    const server = this.#server
    this.#server = null
    if (server === null) return
    const closed = new Promise<void>((resolve) => server.close(() => resolve()))
    server.closeAllConnections()
    await closed
  }

  #answer(request: IncomingMessage, response: ServerResponse): void {
    const path = request.url?.replace(/\?.*$/, '')
    if (path === '/healthz' && (request.method === 'GET' || request.method === 'HEAD')) {
      response.writeHead(200, { ...HEADERS, 'content-type': 'application/json' }).end('{"ok":true}')
      return
    }
    // No key can be checked yet: over TLS nobody is refused for good, and only who has a good certificate learns of the members.
    const trusted = this.#front === null || this.#front.visitorOf(request.socket)?.fault === null
    const refusal = problem('NO_QUORUM', trusted ? this.#why : this.#why.replace(/:.*/s, ''), {}, RETRY_AFTER_MS)
    if (path === '/v1/watch' && acceptsOnlyEventStream(request.headers.accept)) {
      const resumed = request.headers['last-event-id']
      const text = problemAsEventStream(refusal, typeof resumed === 'string' ? resumed : null)
      response.writeHead(200, { ...HEADERS, 'content-type': 'text/event-stream; charset=utf-8' }).end(text)
      return
    }
    const body = JSON.stringify(refusal)
    const headers = {
      ...HEADERS,
      'content-type': 'application/problem+json',
      'retry-after': String(RETRY_AFTER_MS / 1_000),
    }
    response.writeHead(503, headers).end(body)
  }
}
