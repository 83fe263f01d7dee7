/** Serves HTTP/1.1 and HTTP/2 on one port, by the first bytes of each connection. Later requests pay nothing for it. */
import { createServer } from 'node:http'
import type { Server, Socket } from 'node:net'
import type { Clock } from '../../ports/index.js'
import { GATEWAY_LIMITS as L } from './limits.js'

const PREFACE = 'PRI * HTTP/2.0'

/** Passes connections that begin with HTTP/2's preface to `accept`, and others to the HTTP server's `event` listener. */
export function divertHttp2(server: Server, event: string, clock: Clock, accept: (socket: Socket) => void): void {
  // Node.js has no public name for its listener, which is the same function in every HTTP and HTTPS server.
  const serveHttp1 = createServer().listeners('connection')[0] as (socket: Socket) => void
  server.off(event, serveHttp1).on(event, (socket: Socket) => {
    let head = Buffer.alloc(0)
    let isRouted = false
    const destroy = (): void => void socket.destroy()
    // After a stall of this process, the first bytes may already be in the socket's buffer.
    const cancelTimer = clock.after(L.requestMs, () => clock.soon(() => isRouted || destroy()))
    const inspect = (chunk: Buffer): void => {
      head = Buffer.concat([head, chunk])
      const start = head.toString('latin1', 0, PREFACE.length)
      if (start !== PREFACE && PREFACE.startsWith(start)) return
      isRouted = true
      cancelTimer()
      socket.off('close', cancelTimer).off('end', destroy).off('error', destroy).off('data', inspect)
      if (start === PREFACE) {
        socket.pause().unshift(head)
        accept(socket)
      } else {
        serveHttp1.call(server, socket)
        // The parser now reads from the socket's handle, so `unshift` could deliver these bytes after the next ones.
        socket.emit('data', head)
      }
    }
    socket.on('close', cancelTimer).on('end', destroy).on('error', destroy).on('data', inspect)
  })
}
