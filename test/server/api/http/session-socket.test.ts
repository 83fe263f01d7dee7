import { once } from 'node:events'
import type { IncomingMessage } from 'node:http'
import type { AddressInfo } from 'node:net'
import { WebSocket, WebSocketServer } from 'ws'
import { SessionSocket } from '#server/api/http/connection/session-socket.js'
import { SMALL_MESSAGE_BYTES_MAX } from '#server/api/http/connection/small-message.js'
import t from '#tap'

t.test('a session learns when its queued messages have been written, however many there are', async (t) => {
  const server = new WebSocketServer({ host: '127.0.0.1', port: 0 })
  await once(server, 'listening')
  const client = new WebSocket(`ws://127.0.0.1:${(server.address() as AddressInfo).port}`)
  t.teardown(() => {
    client.terminate()
    server.close()
  })
  const [connection] = await Promise.all([once(server, 'connection'), once(client, 'open')])
  const [webSocket, request] = connection as [WebSocket, IncomingMessage]
  let onDrained = (): void => {}
  const socket = new SessionSocket(webSocket, request.socket, () => onDrained())
  let [sent, received, misplaced] = [0, 0, 0]
  client.on('message', (data: Buffer) => {
    if (data.length !== SMALL_MESSAGE_BYTES_MAX || data.readUInt32BE() !== received++) misplaced++
  })
  const send = (): void => {
    const bytes = Buffer.alloc(SMALL_MESSAGE_BYTES_MAX)
    bytes.writeUInt32BE(sent++)
    socket.send(bytes)
  }

  for (const queued of [1, 3]) {
    // The client shares this thread, so it reads nothing meanwhile.
    while (socket.bufferedBytes === 0) send()
    for (let more = 1; more < queued; more++) send()
    t.equal(socket.bufferedMessages, queued, 'only the messages that the kernel did not take are counted')
    await new Promise<void>((resolve) => {
      onDrained = () => socket.bufferedMessages === 0 && resolve()
    })
    t.equal(socket.bufferedBytes, 0)
    while (received < sent) await once(client, 'message')
    t.equal(misplaced, 0, `${sent} messages arrived whole and in order`)
  }
})
