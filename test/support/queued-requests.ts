import { once } from 'node:events'
import { connect } from 'node:net'
import { text } from 'node:stream/consumers'

/**
 * Sends `count` requests on new connections to a server in this process, and calls `close` while most of them are in
 * its accept queue. Returns the status or the socket error of each.
 */
export async function closeWithQueuedRequests(
  port: number,
  count: number,
  close: () => Promise<void>,
): Promise<string[]> {
  const sockets = Array.from({ length: count }, () => connect(port, '127.0.0.1'))
  const outcomes = sockets.map((socket) => {
    socket.write('GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n')
    return text(socket).then((response) => response.split(' ')[1] ?? 'no response', String)
  })
  await Promise.all(sockets.map((socket) => once(socket, 'connect')))
  await close()
  return Promise.all(outcomes)
}
