/**
 * Gives a connection more time for its first byte. A client with a blocked event loop sends its request only after the
 * next blocking step. A request that has begun gets no extension.
 */
import type { Socket } from 'node:net'
import { type Clock, type SlowClientLimits, SlowClients } from '../../../ports/index.js'

type ClientErrorHandler = (error: Error & { readonly code?: string }, socket: Socket) => void

/** Wraps a handler of `clientError`, which then gets the timeout of a connection that has sent nothing only later. */
export function awaitingFirstByte(
  clock: Clock,
  limits: SlowClientLimits,
  handle: ClientErrorHandler,
): ClientErrorHandler {
  const slow = new SlowClients<{ readonly error: Error; readonly socket: Socket }>(
    clock,
    limits,
    ({ error, socket }) => socket.bytesRead === 0 && handle(error, socket),
  )
  return (error, socket) => {
    // With TLS, the request leaves together with the end of the handshake.
    if (error.code !== 'ERR_HTTP_REQUEST_TIMEOUT' || socket.bytesRead > 0 || 'encrypted' in socket) {
      handle(error, socket)
      return
    }
    const client = { error, socket }
    socket.once('close', () => slow.delete(client))
    slow.add(client)
  }
}
