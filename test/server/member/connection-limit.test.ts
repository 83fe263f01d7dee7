/** A flood of connections cannot use up the file descriptors that storage needs. */

import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { connectionLimits, openFilesMax } from '#server/member/connection-limit.js'
import t from '#tap'
import { startServer } from '../../support/process.js'
import { waitFor } from '../../support/until.js'

t.test('the connection limit reserves descriptors for storage', async (t) => {
  for (const [files, connectionsMax, connectionsOverMax] of [
    [null, 25_000, 256],
    [1_048_576, 25_000, 256],
    [20_000, 17_696, 256],
    [1_024, 448, 64],
    [200, 87, 13],
  ] as const)
    t.same(connectionLimits(files), { connectionsMax, connectionsOverMax }, `${files}`)
})

t.test(
  'a member with a low file limit rejects excess connections and can still write',
  { skip: process.platform === 'linux' ? false : 'only Linux reports the open-file limit' },
  async (t) => {
    t.ok(openFilesMax()! > 0)
    const under = ['sh', '-c', 'ulimit -n 200; exec "$@"', 'sh']
    const server = await startServer(t.testdir(), [], { wrapper: under })
    t.teardown(() => server.end('SIGKILL'))
    const port = Number(new URL(server.url).port)
    const sockets: Socket[] = []
    for (let i = 0; i < 300; i++) {
      const socket = connect(port, '127.0.0.1')
      socket.on('error', () => {})
      await once(socket, 'connect')
      sockets.push(socket)
    }
    const put = () =>
      fetch(`${server.url}/v1/leases/a`, {
        method: 'PUT',
        headers: { 'content-type': 'application/json' },
        body: '{"holder":"h"}',
      })
    const refused = await put()
    t.match([refused.status, await refused.json()], [503, { code: 'LIMIT_REACHED', detail: /at most 87 connections/ }])
    t.equal((await fetch(`${server.url}/healthz`)).status, 200)
    for (const socket of sockets) socket.destroy()
    await waitFor('a write succeeds', async () => (await put()).status === 200)
    const { code, signal } = await server.end('SIGTERM')
    t.same({ code, signal }, { code: 0, signal: null })
  },
)
