/** A socket reports the member's close as soon as it is read. Each further iteration costs a busy process one step. */

import { lookup } from 'node:dns'
import { EventEmitter, once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { setImmediate as nextIteration } from 'node:timers/promises'
import { webSocketDialer } from '@leasehold/client/internals'
import { WebSocketServer } from 'ws'
import t from '#tap'

t.test('a close ends the socket once, with its code, in the iteration that reads it', async (t) => {
  const server = new WebSocketServer({ host: '127.0.0.1', port: 0 })
  t.teardown(() => server.close())
  await once(server, 'listening')
  const events: string[] = []
  webSocketDialer(lookup)(`http://127.0.0.1:${(server.address() as AddressInfo).port}`, {
    opened: () => events.push('opened'),
    message: () => {
      events.push('message')
      setImmediate(() => events.push('end of the iteration'))
    },
    pong: () => events.push('pong'),
    ended: (reason) => events.push(reason),
  })
  const [member, { socket }] = await once(server, 'connection')
  socket.cork()
  member.send(Uint8Array.of(1))
  member.close(1001)
  socket.uncork()
  await once(member, 'close')
  for (let iteration = 0; iteration < 10; iteration++) await nextIteration()
  t.strictSame(events, ['opened', 'message', 'closed (1001)', 'end of the iteration'])
})

t.test('an ended socket is unreferenced, even if the member never completes the close', async (t) => {
  const server = new WebSocketServer({ host: '127.0.0.1', port: 0 })
  t.teardown(() => server.close())
  await once(server, 'listening')
  const events = new EventEmitter()
  webSocketDialer(lookup)(`http://127.0.0.1:${(server.address() as AddressInfo).port}`, {
    opened: () => events.emit('opened'),
    message: () => {},
    pong: () => {},
    ended: () => events.emit('ended'),
  }).hold(true)
  const [[member, { socket }]] = await Promise.all([once(server, 'connection'), once(events, 'opened')])
  t.teardown(() => member.terminate())
  socket.unref()
  member.pause()
  const referencedSockets = () => process.getActiveResourcesInfo().filter((kind) => kind === 'TCPSocketWrap').length
  t.equal(referencedSockets(), 1)
  member.close(1001)
  await once(events, 'ended')
  t.equal(referencedSockets(), 0)
})
