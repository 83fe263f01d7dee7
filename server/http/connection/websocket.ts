/**
 * Adapts WebSocket connections to the session module's `Socket`: binary messages, pings, and backpressure in both
 * directions. Frames are opaque here.
 */
import type { Writable } from 'node:stream'
import websocket from '@fastify/websocket'
import { LIMITS, negotiateRevision, ProtocolError, REVISION_HEADER } from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import type { WebSocket } from 'ws'
import { Pinger, type Socket } from '../../session/index.js'
import type { App, Context } from '../context.js'
import { sendProblem } from '../observability/request-span.js'
import { callerOf } from '../request/authenticate.js'
import { interceptUpgrades } from './other-upgrades.js'
import { SMALL_MESSAGE_BYTES_MAX, smallMessage } from './small-message.js'
import { UpgradeQueue } from './upgrade-queue.js'

/** Call before adding other hooks. Otherwise the connection stays open when one of them rejects a handshake. */
export async function registerWebSockets(app: App, context: Context): Promise<void> {
  await app.register(websocket, {
    options: { maxPayload: LIMITS.frameBytesMax, perMessageDeflate: false, skipUTF8Validation: true },
    errorHandler: (error, socket) => {
      context.telemetry.log('debug', 'session.socket', { error: error.message })
      socket.terminate()
    },
    preClose: (done) => done(),
  })
  const queue = new UpgradeQueue(context.clock, context.telemetry, context.limits)
  interceptUpgrades(app.server, queue)
  app.addHook('preClose', async () => queue.close())
}

export function sessionRoute(app: App, context: Context): void {
  const pinger = new Pinger(context.clock, context.limits)
  app.addHook('preClose', () => pinger.close(context.limits.graceMs))
  app.addHook('onRequest', async (request) => {
    if (request.ws) checkHandshake(request)
  })
  app.route({
    method: 'GET',
    url: '/v1/session',
    exposeHeadRoute: false,
    config: { ignoresAccept: true, needs: 'principal', authInHandshake: true },
    schema: { hide: true },
    handler: (request, reply) => {
      reply.header('upgrade', 'websocket')
      sendProblem(request, reply, 'INVALID_ARGUMENT', 'this route requires a WebSocket upgrade')
    },
    wsHandler: (socket, request) => attach(context, socket, request, pinger),
  })
}

const WEBSOCKET_KEY = /^[A-Za-z0-9+/]{22}==$/

/** Validates the handshake before `ws` does, to respond with a problem document. Throws INVALID_ARGUMENT. */
function checkHandshake(request: FastifyRequest): void {
  const { url } = request.routeOptions
  if (url !== undefined && url !== '/v1/session')
    throw new ProtocolError('INVALID_ARGUMENT', 'only /v1/session is a WebSocket')
  const version = Number(request.headers['sec-websocket-version'])
  if (version !== 13 && version !== 8) throw new ProtocolError('INVALID_ARGUMENT', 'Sec-WebSocket-Version: must be 13')
  if (!WEBSOCKET_KEY.test(request.headers['sec-websocket-key'] ?? ''))
    throw new ProtocolError('INVALID_ARGUMENT', 'Sec-WebSocket-Key: must be 16 bytes in base64')
}

function attach(context: Context, socket: WebSocket, request: FastifyRequest, pinger: Pinger): void {
  const caller = callerOf(context, request)
  socket.binaryType = 'nodebuffer'
  const handle = context.sessions.accept(
    toSessionSocket(socket, request.raw.socket, () => handle?.drained()),
    (credential, name) => context.authenticator.identify(caller, credential, name),
    negotiateRevision(request.headers[REVISION_HEADER]),
  )
  pinger.add(socket, handle)
  socket.on('message', (data, isBinary) => {
    pinger.markAlive(socket)
    handle.message(isBinary ? (data as Buffer) : '')
  })
  socket.on('pong', () => pinger.markAlive(socket))
  socket.once('close', () => {
    pinger.remove(socket)
    handle.closed()
  })
}

/** `stream` is the connection under `socket`. Without compression `ws` queues nothing, so both may write to it. */
function toSessionSocket(socket: WebSocket, stream: Writable, drained: () => void): Socket {
  return {
    send: (bytes, onSent) => {
      const done = (error?: Error | null): void => {
        if (!error) onSent?.()
        drained()
      }
      const callback = onSent === undefined ? drained : done
      if (bytes.length <= SMALL_MESSAGE_BYTES_MAX && socket.readyState === socket.OPEN)
        stream.write(smallMessage(bytes, stream.writableLength > 0), callback)
      else socket.send(bytes, { binary: true, compress: false }, callback)
    },
    close: (code, reason) => socket.close(code, reason.slice(0, 120)),
    drop: () => socket.terminate(),
    get bufferedBytes() {
      return socket.bufferedAmount
    },
    pause: () => socket.pause(),
    resume: () => socket.resume(),
  }
}
