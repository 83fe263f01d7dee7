/**
 * Who asks over HTTP, and whether he may use the route. Every route needs a principal, unless it says `anybody`. It needs what its operation needs on the
 * name in its path, unless it says otherwise; one that has neither cannot be registered.
 */
import { checkCredential, type Op, ProtocolError, type Verb } from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import type { Caller } from '../../access/index.js'
import { AuthContext, authorizeOp } from '../../intake/index.js'
import type { App } from '../app.js'
import type { Context } from '../context.js'

declare module 'fastify' {
  interface FastifyContextConfig {
    /** Answered to whoever asks. */
    anonymous?: boolean
    /** A verb about the whole cluster. `principal`: none. `by name`: the front door judges each name that the request turns out to be about. */
    needs?: Verb | 'principal' | 'by name'
    /** Who opens a WebSocket here shows his credential in its greeting. */
    authInHandshake?: boolean
    /** Switches access on: a member that waits for that takes it from its own machine. */
    enablesAuth?: boolean
  }
}

export function callerOf({ port }: Context, { raw: { socket } }: FastifyRequest): Caller {
  return { address: socket.remoteAddress ?? 'unknown', visitor: port?.visitorOf(socket) ?? null }
}

/** Before the routes, and behind the hook that opens the unit. Nobody's body is read before he is let in. */
export function addAuthHooks(app: App, context: Context): void {
  app.addHook('onRoute', ({ method, url, config: { anonymous, needs, op } = {} }) => {
    if (anonymous !== true && needs === undefined && !(typeof op === 'number' && url.includes('/:name')))
      throw new Error(`${method} ${url} does not say what it needs`)
  })
  app.addHook('onRequest', (request, reply, done) => {
    const { anonymous, authInHandshake } = request.routeOptions.config
    if (anonymous === true || (authInHandshake === true && request.ws)) return done()
    if (needsNewHandshake(context, request)) reply.header('connection', 'close')
    const identified = identify(context, request)
    const pending =
      identified instanceof AuthContext
        ? authorize(context, request, identified)
        : identified.then((auth) => authorize(context, request, auth))
    if (pending === null) done()
    else pending.then(() => done(), done)
  })
  // A body may have taken its time.
  app.addHook('preHandler', (request, _reply, done) => {
    if (request.body !== undefined) authorizeRoute(request)
    done()
  })
}

/** Whether the request depends on a client certificate that is bad, near its expiry, or possibly replaced by now. */
function needsNewHandshake({ port, replica, clock }: Context, { raw, headers }: FastifyRequest): boolean {
  const visitor = port?.visitorOf(raw.socket)
  if (!visitor || (replica.state.access.on && headers.authorization !== undefined)) return false
  return clock.wallMs() >= visitor.reconnectMs
}

function identify(context: Context, request: FastifyRequest): AuthContext | Promise<AuthContext> {
  const { authenticator: guard, replica } = context
  const { principal } = request.span
  if (request.routeOptions.config.enablesAuth === true && guard.awaitsOperator && isLocal(request))
    return new AuthContext(replica, principal)
  const caller = callerOf(context, request)
  // Until he has shown who he is, no log calls him by the name that he claims.
  if (replica.state.access.on) request.span.principal = caller.address
  return guard.identify(caller, parseCredential(request, replica.state.access.on), principal)
}

/** Null where he may go on at once. A role that he lacks may have been given at another member a moment ago. */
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
  const { needs, op, anonymous } = request.routeOptions.config
  if (anonymous === true) return
  const { auth } = request.span
  auth.assertValid()
  if (request.is404 || needs === 'principal' || needs === 'by name') return
  if (needs === undefined) authorizeOp(auth, op as Op, (request.params as { name: string }).name)
  else auth.authorize(needs, '')
}

/** While access is off, the header may be meant for a proxy in front. Throws ProtocolError UNAUTHENTICATED. */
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
