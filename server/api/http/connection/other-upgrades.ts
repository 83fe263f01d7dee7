/**
 * Serves requests that offer an upgrade other than WebSocket as plain HTTP requests. Some client libraries always offer
 * h2c, for example. Node emits `upgrade` for these, so we strip the offer and feed the connection back to the server.
 * Each request is still handled only once.
 */
import type { IncomingMessage, Server } from 'node:http'
import type { Socket } from 'node:net'
import { CLIENT_BYTES, headerBytes, USE } from '../../intake/index.js'
import type { ConnectionLimit } from './connection-limit.js'
import { readyEventOf } from './ready-event.js'
import type { UpgradeQueue } from './upgrade-queue.js'

type UpgradeListener = (request: IncomingMessage, socket: Socket, head: Buffer) => void

/**
 * Options for the HTTP server. From 24.9 on, Node emits `upgrade` only if this callback returns true. Older versions
 * ignore the option and rely on `interceptUpgrades`.
 */
export const upgradeOptions = { shouldUpgradeCallback: isWebSocket }

export function isWebSocket(request: IncomingMessage): boolean {
  return request.headers.upgrade?.toLowerCase() === 'websocket'
}

/** Wraps the existing `upgrade` listeners with the filter and the queue. Call it after the WebSocket plugin loads. */
export function interceptUpgrades(server: Server, queue: UpgradeQueue, connections: ConnectionLimit): void {
  const listeners = server.listeners('upgrade') as UpgradeListener[]
  server.removeAllListeners('upgrade')
  server.on('upgrade', (request: IncomingMessage, socket: Socket, head: Buffer) => {
    if (!isWebSocket(request)) {
      reinjectAsPlainRequest(server, request, socket, head)
      return
    }
    // A queued upgrade counts as the session that it will become, so that further connections are rejected in time.
    const account = connections.accountOf(socket)
    const bytes = Math.max(CLIENT_BYTES.session, headerBytes(request))
    account?.add(USE.connection, bytes)
    queue.enqueue(request, socket, () => {
      account?.add(USE.connection, -bytes)
      for (const listener of listeners) listener.call(server, request, socket, head)
    })
  })
}

/** `Connection` stays, because it may also ask to close. Without `Upgrade`, it offers nothing. */
const UPGRADE_HEADERS = new Set(['upgrade', 'http2-settings'])

function reinjectAsPlainRequest(server: Server, request: IncomingMessage, socket: Socket, head: Buffer): void {
  const lines = [`${request.method} ${request.url} HTTP/1.1`]
  for (let i = 0; i < request.rawHeaders.length; i += 2) {
    const [name, value] = [request.rawHeaders[i]!, request.rawHeaders[i + 1]!]
    if (!UPGRADE_HEADERS.has(name.toLowerCase())) lines.push(`${name}: ${value}`)
  }
  socket.unshift(Buffer.concat([Buffer.from(`${lines.join('\r\n')}\r\n\r\n`, 'latin1'), head]))
  server.emit(readyEventOf(server), socket)
}
