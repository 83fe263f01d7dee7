/**
 * Authenticates HTTP requests and authorizes them for their route. Every route requires a principal unless it is
 * `anonymous`. The required permission is the route's `needs`, or else that of its operation on the `:name` in its
 * path. A route with neither cannot be registered.
 */
import { checkCredential, type Op, ProtocolError, type Verb } from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import type { Caller } from '../../access/index.js'
import { AuthContext, authorizeOp } from '../../intake/index.js'
import type { App, Context } from '../context.js'

declare module 'fastify' {
  interface FastifyContextConfig {
    /** The route requires no authentication. */
    anonymous?: boolean
    /** A cluster-wide verb; 'principal' for any authenticated caller; or 'by name' if each name is checked later. */
    needs?: Verb | 'principal' | 'by name'
    /** A WebSocket client sends its credential in the session handshake instead of a header. */
    authInHandshake?: boolean
    /** The route enables authentication. A member that serves nothing until then accepts it from its own host. */
    enablesAuth?: boolean
  }
}

export function callerOf({ port }: Context, { raw: { socket } }: FastifyRequest): Caller {
  return { address: socket.remoteAddress ?? 'unknown', tlsPeer: port?.peerOf(socket) ?? null }
}

/** Call before registering routes, after the hook that creates the span. No body is read before authorization. */
export function addAuthHooks(app: App, context: Context): void {
  app.addHook('onRoute', ({ method, url, config: { anonymous, needs, op } = {} }) => {
    if (anonymous !== true && needs === undefined && !(typeof op === 'number' && url.includes('/:name')))
      throw new Error(`${method} ${url} must declare its permission in config.needs`)
  })
  app.addHook('onRequest', (request, reply, done) => {
    const { anonymous, authInHandshake } = request.span.config
    if (anonymous === true || (authInHandshake === true && request.ws)) return done()
    if (handshakeCheck(context, request)()) reply.header('connection', 'close')
    const identified = identify(context, request)
    const pending =
      identified instanceof AuthContext
        ? authorize(context, request, identified)
        : identified.then((auth) => authorize(context, request, auth))
    if (pending === null) done()
    else pending.then(() => done(), done)
  })
  // Permissions may have changed while the body was being received.
  app.addHook('preHandler', (request, _reply, done) => {
    if (request.body !== undefined) authorizeRoute(request)
    done()
  })
}

const never = (): boolean => false

/**
 * Returns a check of whether the request's connection depends on a client certificate that is bad, near its expiry, or
 * possibly replaced by now.
 */
export function handshakeCheck({ port, replica, clock }: Context, { raw, headers }: FastifyRequest): () => boolean {
  const tlsPeer = port?.peerOf(raw.socket)
  if (!tlsPeer || (replica.state.access.enabled && headers.authorization !== undefined)) return never
  return () => clock.wallMs() >= tlsPeer.reconnectMs
}

function identify(context: Context, request: FastifyRequest): AuthContext | Promise<AuthContext> {
  const { authenticator: guard, replica } = context
  const { principal } = request.span
  if (request.span.config.enablesAuth === true && guard.awaitsOperator && isLocal(request))
    return new AuthContext(replica, principal)
  const caller = callerOf(context, request)
  // Until the caller is authenticated, log its address instead of the name that it gives.
  if (replica.state.access.enabled) request.span.principal = caller.address
  return guard.identify(caller, parseCredential(request, replica.state.access.enabled), principal)
}

/**
 * Returns null if the request is authorized immediately. Otherwise checks again after a read barrier, because the
 * missing role may have just been granted on another member.
 */
function authorize({ replica }: Context, request: FastifyRequest, auth: AuthContext): Promise<void> | null {
  request.span.setAuth(auth)
  try {
    authorizeRoute(request)
    return null
  } catch {
    const recheck = () => authorizeRoute(request)
    return replica.readBarrier().then(recheck, recheck)
  }
}

/** Throws ProtocolError FORBIDDEN, UNAUTHENTICATED. */
export function authorizeRoute(request: FastifyRequest): void {
  const { needs, op, anonymous } = request.span.config
  if (anonymous === true) return
  const { auth } = request.span
  auth.assertValid()
  if (request.is404 || needs === 'principal' || needs === 'by name') return
  if (needs === undefined) authorizeOp(auth, op as Op, (request.params as { name: string }).name)
  else auth.authorize(needs, '')
}

/** If `isStrict`, a malformed header throws UNAUTHENTICATED. Otherwise it is ignored: it may be meant for a proxy. */
function parseCredential({ headers: { authorization } }: FastifyRequest, isStrict: boolean): string | null {
  if (authorization === undefined) return null
  try {
    return checkCredential(/^Bearer +(.*)$/i.exec(authorization)?.[1])
  } catch {
    if (!isStrict) return null
    throw new ProtocolError('UNAUTHENTICATED', 'Authorization: must be "Bearer", a space, and a key or a token')
  }
}

function isLocal({ raw: { socket } }: FastifyRequest): boolean {
  const from = socket.remoteAddress
  return from !== undefined && (from === socket.localAddress || /^(::1$|(::ffff:)?127\.)/.test(from))
}
