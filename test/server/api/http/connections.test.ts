/** At the connection limit, health probes are still served and other requests get a clear error. */

import { connect, type Socket } from 'node:net'
import t, { type Test } from '#tap'
import { createApp } from '../../../support/member.js'
import { RawSession } from '../../../support/raw-session.js'
import { RecordingTelemetry } from '../../../support/real.js'
import { until, waitFor } from '../../../support/until.js'
import { FakeReplica } from './support/fake-replica.js'

async function startAtLimit(t: Test) {
  const telemetry = new RecordingTelemetry()
  const limits = { connectionsMax: 2, connectionsOverMax: 3, drainMs: 100, graceMs: 50 }
  const { app } = await createApp({ replica: new FakeReplica(), telemetry, limits })
  const url = await app.listen({ host: '127.0.0.1', port: 0 })
  t.teardown(() => app.close())
  const sessions = await Promise.all([1, 2].map((n) => RawSession.connect(url, 'billing', `${n}`.repeat(32))))
  return { app, telemetry, url, port: Number(new URL(url).port), sessions }
}

function readUntilClosed(socket: Socket): Promise<string> {
  let text = ''
  socket.on('data', (bytes) => {
    text += bytes.toString()
  })
  socket.on('error', () => {})
  return new Promise((resolve) => socket.once('close', () => resolve(text)))
}

t.test('at the connection limit, probes succeed and other requests get LIMIT_REACHED', async (t) => {
  const { telemetry, url, port, sessions } = await startAtLimit(t)
  for (const [path, status] of [
    ['/healthz', 200],
    ['/readyz', 200],
    ['/v1/leases/a', 503],
  ] as const) {
    const socket = connect(port, '127.0.0.1')
    socket.write(`GET ${path} HTTP/1.1\r\nHost: localhost\r\n\r\n`)
    const text = await readUntilClosed(socket)
    t.match(text, new RegExp(`^HTTP/1.1 ${status} `))
    t.match(text, /\r\nconnection: close\r\n/i, 'the connection is closed')
    if (status === 503) t.match(text, /at most 2 connections.*LIMIT_REACHED/s)
  }
  await t.rejects(RawSession.connect(url, 'billing', '3'.repeat(32)), /503/)
  t.same(telemetry.connectionRejections, ['connections', 'connections'])
  sessions[0]!.terminate()
  while ((await fetch(`${url}/v1/leases/a`)).status !== 404) await new Promise((resolve) => setTimeout(resolve, 5))
})

t.test('the oldest idle connection over the limit is closed first', async (t) => {
  const { telemetry, port } = await startAtLimit(t)
  const silent = Array.from({ length: 4 }, () => connect(port, '127.0.0.1'))
  const ended: number[] = []
  silent.forEach((socket, i) => void readUntilClosed(socket).then(() => ended.push(i)))
  await until(() => ended.length > 0)
  t.same([ended, telemetry.connectionRejections], [[0], ['connections']])
  for (const socket of silent) socket.destroy()
})

t.test('a rejected WebSocket handshake closes its connection, whichever check rejects it', async (t) => {
  const { app, port, sessions } = await startAtLimit(t)
  for (const session of sessions) session.terminate()
  const open = () => new Promise((resolve) => app.server.getConnections((_error, count) => resolve(count)))
  const allClosed = () => waitFor('the server has no connections', async () => (await open()) === 0)
  await allClosed()
  const upgrade = 'Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n'
  for (const [path, headers] of [
    ['/v1/session', `Sec-WebSocket-Key: short\r\n`],
    ['/v1/session%zz', ''],
    ['/nowhere', ''],
  ]) {
    const socket = connect(port, '127.0.0.1')
    socket.write(`GET ${path} HTTP/1.1\r\nHost: localhost\r\n${upgrade}${headers}\r\n`)
    t.match(await readUntilClosed(socket), /^HTTP\/1.1 4\d\d /)
  }
  await allClosed()
})
