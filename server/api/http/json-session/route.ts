/**
 * Announces and opens JSON sessions. They are authenticated like HTTP requests, and get no pings and no pushes. Their
 * clients keep an HTTP connection too, so sessions exist only while the member has room to spare.
 */
import { OP, ProtocolError } from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import type { WebSocket } from 'ws'
import { CLIENT_BYTES, USE } from '../../intake/index.js'
import type { ConnectionLimit } from '../connection/connection-limit.js'
import { requireUpgrade, takeOverSocket } from '../connection/websocket.js'
import type { App, Context } from '../context.js'
import { handshakeCheck } from '../request/authenticate.js'
import { JsonSession } from './json-session.js'

export interface JsonSessions {
  /** Ends the idle sessions. The others end after their response. */
  drain(): void
  /** Drops those that are still open after the grace period. */
  close(): void
}

export function jsonSessionRoute(app: App, context: Context, connections: ConnectionLimit): JsonSessions {
  const { clock, intake, limits, telemetry } = context
  const open = new Set<JsonSession>()
  const hasRoom = (): boolean =>
    connections.count <= limits.sessionsShare * limits.connectionsMax &&
    intake.memory.bytes <= limits.sessionsShare * intake.memory.bytesMax
  const stopTimer = clock.every(limits.checkConnectionsMs, () => {
    const isCrowded = !hasRoom()
    for (const session of open) {
      session.tick(limits.checkConnectionsMs)
      if (isCrowded) session.endIfIdle()
    }
  })
  app.addHook('onRequest', ({ span: { op } }, reply, done) => {
    if ((op === OP.take || op === OP.acquire || op === OP.release) && hasRoom())
      reply.header('leasehold-session', 'json')
    done()
  })

  function attach(socket: WebSocket, request: FastifyRequest): void {
    const stream = request.raw.socket
    const memory = connections.accountOf(stream)
    takeOverSocket(context, socket, request)
    memory?.add(USE.connection, CLIENT_BYTES.session)
    const { auth } = request.span
    const needsNewHandshake = handshakeCheck(context, request)
    serve(socket, new JsonSession(context, { socket, stream, memory, auth, requestId: request.id, needsNewHandshake }))
  }

  /** A function of its own, so that the listeners do not keep the upgrade request. */
  function serve(socket: WebSocket, session: JsonSession): void {
    open.add(session)
    telemetry.gauge('json_sessions', open.size)
    socket.on('message', (data) => session.message(data as Buffer))
    socket.once('close', () => {
      open.delete(session)
      telemetry.gauge('json_sessions', open.size)
      session.drop()
    })
    if (intake.draining) session.endIfIdle()
  }

  app.route({
    method: 'GET',
    url: '/v1/session/json',
    exposeHeadRoute: false,
    config: { ignoresAccept: true, needs: 'principal', isWebSocket: true },
    schema: { hide: true },
    preHandler: (_request, _reply, done) => {
      done(hasRoom() ? undefined : new ProtocolError('LIMIT_REACHED', 'this member has no room for sessions; use HTTP'))
    },
    handler: requireUpgrade,
    wsHandler: attach,
  })
  return {
    drain() {
      for (const session of open) session.endIfIdle()
    },
    close() {
      stopTimer()
      if (open.size === 0) return
      clock.after(limits.graceMs, () => {
        for (const session of open) session.drop()
      })
    },
  }
}
