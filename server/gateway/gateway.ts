/**
 * The gateway port: serves `GET /v1/check/{quota}` to reverse proxies, as one configured principal. It uses bare
 * `node:http`, because it is in the path of every request of the service that it protects.
 */
import { once } from 'node:events'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo, ListenOptions, Socket } from 'node:net'
import { ERRORS, OK, OP, ProtocolError, type Rights } from '@leasehold/protocol'
import { AuthContext, CLIENT_BYTES, headerBytes, type Intake, MemoryAccount, USE } from '../intake/index.js'
import { drainAcceptQueue } from '../listener/index.js'
import type { TlsClientPort } from '../tls/index.js'
import { GatewayConnection } from './connection.js'
import { keysToTry } from './cors.js'
import { GATEWAY_LIMITS as L } from './limits.js'
import { Outcomes } from './outcomes.js'
import { idempotencyKeyOf } from './request-id.js'
import { headerValue, requestKey } from './request-key.js'
import { parseRule, type Rule } from './rule.js'
import { matchesSecret, SECRET_HEADER } from './secrets.js'
import type { TrustedProxies } from './trusted-proxies.js'

export interface GatewayOptions {
  readonly intake: Intake
  readonly principal: string
  /** Every check must carry one of these. Null if none is required. */
  readonly secrets: readonly string[] | null
  /** The TLS listener, or null for plain HTTP. If it has a CA, every check needs a client certificate. */
  readonly port: TlsClientPort | null
  readonly proxies: TrustedProxies
  /** Whether the member must serve nothing until authentication is enabled. */
  readonly awaitsAuthentication: boolean
  readonly connectionsMax: number
}

/** The port's principal. It has no credential in the cluster, so it stays valid when authentication is enabled. */
class GatewayAuth extends AuthContext {
  readonly #intake: Intake

  constructor(intake: Intake, principal: string) {
    super(intake.replica, principal)
    this.#intake = intake
  }

  override get rights(): Rights {
    const { access } = this.#intake.replica.state
    return access.enabled ? access.rightsOf(this.principal) : super.rights
  }
}

export class Gateway {
  readonly #options: GatewayOptions
  readonly #server: Server
  readonly #auth: AuthContext
  readonly #outcomes: Outcomes
  readonly #connections = new Map<Socket, GatewayConnection>()
  readonly #accounts = new WeakMap<Socket, MemoryAccount>()
  readonly #rules = new Map<string, Rule>()
  #draining = false
  #probedAtMs = Number.NEGATIVE_INFINITY

  constructor(options: GatewayOptions) {
    const { intake, port } = options
    this.#options = options
    this.#auth = new GatewayAuth(intake, options.principal)
    this.#outcomes = new Outcomes(intake)
    const http = {
      maxHeaderSize: L.headerBytesMax,
      headersTimeout: L.requestMs,
      requestTimeout: L.requestMs,
      keepAliveTimeout: L.keepAliveMs,
      connectionsCheckingInterval: L.checkConnectionsMs,
      requireHostHeader: false,
    }
    const listener = (request: IncomingMessage, response: ServerResponse) => {
      response.sendDate = false
      if (this.#draining) response.shouldKeepAlive = false
      if (request.url === '/readyz') this.#handleProbe(response)
      else this.#handleCheck(request, response)
    }
    this.#server = port === null ? createServer(http, listener) : port.createServer(http, listener)
    // By default Node drops the headers after a certain count, so padding could hide the key.
    this.#server.maxHeadersCount = 0
    this.#server.maxConnections = options.connectionsMax
    this.#server.on('drop', () => intake.telemetry.connectionRejected('connections'))
    this.#server.on('connection', (socket: Socket) => this.#countConnection(socket))
  }

  /** Closes a connection that the memory budget has no room for, like one beyond `connectionsMax`. */
  #countConnection(socket: Socket): void {
    const { intake, port } = this.#options
    const bytes = CLIENT_BYTES.connection + CLIENT_BYTES.session + (port === null ? 0 : CLIENT_BYTES.tls)
    if (!intake.memory.admits(USE.gateway, bytes)) {
      intake.telemetry.connectionRejected('connections')
      socket.destroy()
      return
    }
    const account = new MemoryAccount(intake.memory, { shed: () => socket.destroy() })
    account.add(USE.gateway, bytes)
    socket.once('close', () => account.close())
  }

  /** A check that was not decided at once keeps its headers, which may be large, until its response is sent. */
  #countCheck(request: IncomingMessage, response: ServerResponse): void {
    const account = this.#accounts.get(request.socket)!
    const bytes = CLIENT_BYTES.httpRequest + headerBytes(request)
    account.add(USE.query, bytes)
    response.on('finish', () => account.add(USE.query, -bytes))
  }

  /** Resolves with the bound address. */
  async listen(options: ListenOptions): Promise<AddressInfo> {
    await once(this.#server.listen(options), 'listening')
    this.#server.on('error', ({ message }) =>
      this.#options.intake.telemetry.log('warn', 'cannot accept a gateway connection', { reason: message }),
    )
    return this.#server.address() as AddressInfo
  }

  /**
   * Stops being ready, but serves until health checks have noticed: Traefik cannot retry a check that it has sent on a
   * connection that then closes. Then refuses new connections, and answers the checks in flight.
   */
  async close(): Promise<void> {
    const { clock } = this.#options.intake
    this.#draining = true
    for (const connection of this.#connections.values()) connection.drain()
    if (clock.monotonicMs() - this.#probedAtMs < L.probedWithinMs)
      await new Promise<void>((resolve) => clock.after(L.unreadyMs, resolve))
    await drainAcceptQueue(this.#server, L.drainMs / 2)
    const cancel = clock.after(L.drainMs, () => this.#server.closeAllConnections())
    await new Promise((resolve) => this.#server.close(resolve))
    cancel()
  }

  get #isLocked(): boolean {
    return this.#options.awaitsAuthentication && !this.#options.intake.replica.state.access.enabled
  }

  /** Traefik and Caddy need this to avoid a member without quorum. As on the client port, it needs no credential. */
  #handleProbe(response: ServerResponse): void {
    const { clock, replica } = this.#options.intake
    this.#probedAtMs = clock.monotonicMs()
    // A leadership transfer leaves all members without a leader for a moment, and Caddy would then exclude them all.
    if (replica.unreadyCause === 'noLeader') clock.after(L.leaderWaitMs, () => this.#sendReadiness(response))
    else this.#sendReadiness(response)
  }

  #sendReadiness(response: ServerResponse): void {
    const isReady = !this.#draining && !this.#isLocked && this.#options.intake.replica.unreadyCause === null
    response.writeHead(isReady ? 200 : 503, { 'Content-Length': 0 }).end()
  }

  #handleCheck(request: IncomingMessage, response: ServerResponse): void {
    const { intake } = this.#options
    intake.telemetry.received(1)
    try {
      this.#authenticate(request, response)
      const rule = this.#ruleOf(request.url ?? '')
      if (request.method !== 'GET')
        throw new ProtocolError('METHOD_NOT_ALLOWED', `${request.method} is not allowed here; use GET`)
      if (this.#isLocked)
        throw new ProtocolError('NO_QUORUM', 'this member serves no requests until authentication is enabled')
      const connection = this.#connections.get(request.socket) ?? this.#register(request.socket)
      const key = this.#keyOf(rule, request, connection)
      const keys = key === null ? [null] : keysToTry(rule, key, request.rawHeaders)
      const { requestIdHeader } = rule
      const idempotencyKey =
        requestIdHeader === null ? undefined : idempotencyKeyOf(requestIdHeader, request.rawHeaders)
      if (keys.length > 0) connection.check(rule, keys, response, idempotencyKey)
      else {
        intake.requestLog.count(OP.take, OK, [], 0, false)
        response.writeHead(204).end()
      }
      if (!response.writableEnded) this.#countCheck(request, response)
    } catch (error) {
      if (!(error instanceof ProtocolError)) throw error
      intake.requestLog.count(OP.take, ERRORS[error.code].wire, [], 0, false)
      this.#outcomes.fail(response, error.code, error.message)
    }
  }

  /** Throws ProtocolError UNAUTHENTICATED. */
  #authenticate({ socket, rawHeaders }: IncomingMessage, response: ServerResponse): void {
    const { intake, secrets, port } = this.#options
    const peer = port?.peerOf(socket) ?? null
    if (peer !== null && intake.clock.wallMs() >= peer.reconnectMs) response.shouldKeepAlive = false
    const hasSecret = secrets === null || matchesSecret(secrets, headerValue(rawHeaders, SECRET_HEADER))
    if (hasSecret && !peer?.error) return
    response.shouldKeepAlive = false
    intake.telemetry.connectionRejected('credential')
    const detail = peer?.error
      ? `the gateway needs a client certificate: ${peer.error}`
      : 'the gateway must send a secret from --gateway-secret-file in Leasehold-Gateway-Secret'
    throw new ProtocolError('UNAUTHENTICATED', detail)
  }

  #ruleOf(url: string): Rule {
    let rule = this.#rules.get(url)
    if (rule === undefined) {
      rule = parseRule(url, this.#options.intake.replica.timeoutScale)
      if (this.#rules.size >= L.rulesCachedMax) this.#rules.clear()
      this.#rules.set(url, rule)
    }
    return rule
  }

  #keyOf({ source }: Rule, { socket, rawHeaders }: IncomingMessage, connection: GatewayConnection): string | null {
    if (source === null) return null
    // Falling back to the sender's address would silently put all users in one bucket.
    if (source.kind === 'address' && !connection.isTrustedProxy)
      throw new ProtocolError(
        'FORBIDDEN',
        `by=address needs the gateway, ${socket.remoteAddress}, in --trusted-proxies`,
      )
    return requestKey(source, rawHeaders, this.#options.proxies)
  }

  #register(socket: Socket): GatewayConnection {
    const { intake, proxies } = this.#options
    const isTrusted = proxies.includes(socket.remoteAddress ?? '')
    const connection = new GatewayConnection(intake, this.#auth, this.#outcomes, isTrusted)
    const account = new MemoryAccount(intake.memory)
    this.#connections.set(socket, connection)
    this.#accounts.set(socket, account)
    socket.once('close', () => {
      this.#connections.delete(socket)
      account.close()
      connection.close()
    })
    return connection
  }
}
