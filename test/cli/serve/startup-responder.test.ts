/** Responses of a member that is not ready to serve yet. */
import { request } from 'node:http'
import { connect } from 'node:net'
import t, { type Test } from 'tap'
import { StartupResponder } from '#server/member/startup-responder.js'

async function open(t: Test): Promise<StartupResponder> {
  const lobby = new StartupResponder({ host: '127.0.0.1', port: 0 })
  await lobby.open()
  t.teardown(() => lobby.close())
  return lobby
}

const urlOf = ({ address: { host, port } }: StartupResponder) => `http://${host}:${port}`

t.test('a starting member is live but not ready, and reports why', async (t) => {
  const lobby = await open(t)
  const alive = await fetch(`${urlOf(lobby)}/healthz?a=b`)
  t.same([alive.status, await alive.text()], [200, '{"ok":true}'])
  t.equal((await fetch(`${urlOf(lobby)}/healthz`, { method: 'HEAD' })).status, 200)
  t.equal((await fetch(`${urlOf(lobby)}/healthz`, { method: 'POST', body: 'x' })).status, 503)
  for (const why of ['forming: waiting for n2', 'starting']) {
    lobby.say(why)
    const ready = await fetch(`${urlOf(lobby)}/readyz`)
    t.equal(ready.headers.get('retry-after'), '1')
    t.match(await ready.json(), { status: 503, code: 'NO_QUORUM', detail: why, executed: false, retryable: true })
  }
})

t.test('an EventSource client gets a retry hint', async (t) => {
  const lobby = await open(t)
  const headers = { accept: 'text/event-stream', 'last-event-id': 'c.7' }
  const answer = await fetch(`${urlOf(lobby)}/v1/watch?prefix=a`, { headers })
  t.same([answer.status, answer.headers.get('content-type')], [200, 'text/event-stream; charset=utf-8'])
  t.match(await answer.text(), /^retry: 1000\nid: c\.7\nevent: end\ndata: \{.*"code":"NO_QUORUM".*\}\n\n$/)
  t.equal((await fetch(`${urlOf(lobby)}/v1/watch`)).status, 503, 'other clients get a 503')
})

t.test('large bodies and WebSocket upgrades get 503, and garbage gets 400', async (t) => {
  const lobby = await open(t)
  const body = Buffer.alloc(4_000_000)
  t.equal((await fetch(`${urlOf(lobby)}/v1/leases/a`, { method: 'PUT', body })).status, 503)
  const headers = {
    connection: 'upgrade',
    upgrade: 'websocket',
    'sec-websocket-version': '13',
    'sec-websocket-key': 'a',
  }
  const status = await new Promise((resolve, reject) => {
    request(`${urlOf(lobby)}/v1/session`, { headers }, (response) => {
      response.resume()
      resolve(response.statusCode)
    })
      .on('error', reject)
      .end()
  })
  t.equal(status, 503)
  const socket = connect(lobby.address.port, '127.0.0.1').setEncoding('utf8')
  socket.end('garbage\r\n\r\n')
  let said = ''
  for await (const text of socket) said += text
  t.match(said, /^HTTP\/1\.1 400 /)
})

t.test('close releases the port at once, and open binds the same port again', async (t) => {
  const lobby = await open(t)
  const { port } = lobby.address
  const idle = connect(port, '127.0.0.1')
  await new Promise((resolve) => idle.once('connect', resolve))
  const gone = new Promise((resolve) => idle.once('close', resolve))
  idle.resume()
  await Promise.all([lobby.close(), lobby.close()])
  await gone
  const next = new StartupResponder({ host: '127.0.0.1', port })
  await next.open()
  await t.rejects(lobby.open(), { code: 'EADDRINUSE' })
  await next.close()
  await lobby.open()
  await lobby.open()
  t.equal(lobby.address.port, port)
})
