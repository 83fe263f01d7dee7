import { once } from 'node:events'
import { connect } from 'node:net'
import { ProtocolError } from '@leasehold/protocol'
import t, { type Test } from '#tap'
import { event } from '../../../support/event.js'
import { sentEvents } from '../../../support/events.js'
import { type Served, serve } from '../../../support/member.js'
import { until } from '../../../support/until.js'
import { FakeReplica } from './support/fake-replica.js'

async function stream(t: Test, served: Served, query: string, headers = {}) {
  const gone = new AbortController()
  const response = await fetch(`${served.url}/v1/watch${query}`, { headers, signal: gone.signal })
  t.teardown(() => gone.abort())
  const events = response.body === null ? null : sentEvents(response.body)
  return { response, next: async () => (await events?.next())?.value ?? null, leave: () => gone.abort() }
}

async function acquire(served: Served, name: string): Promise<void> {
  await fetch(`${served.url}/v1/leases/${encodeURIComponent(name)}`, {
    method: 'PUT',
    body: '{"holder":"h"}',
    headers: { 'content-type': 'application/json' },
  })
}

t.test('a watch streams new events that match its prefix', async (t) => {
  const served = await serve()
  t.teardown(() => served.close())
  await acquire(served, 'a/before')
  const watch = await stream(t, served, '?prefix=a%2F')
  t.equal(watch.response.headers.get('content-type'), 'text/event-stream; charset=utf-8')
  t.match(await watch.next(), { id: 'c0ffee.1', comment: 'from here' }, 'the stream starts with a cursor')
  await acquire(served, 'b/1')
  await acquire(served, 'a/1')
  const received = await watch.next()
  t.match(received, { id: 'c0ffee.3', event: 'granted' })
  t.match(JSON.parse(received?.data ?? ''), { seq: 3, cursor: 'c0ffee.3', type: 'granted', name: 'a/1', hash: String })
})

t.test('a watch resumes after a cursor, and Last-Event-ID takes precedence over the parameter', async (t) => {
  const served = await serve()
  t.teardown(() => served.close())
  const count = 600
  for (let i = 1; i <= count; i++)
    await served.app.inject({ method: 'PUT', url: `/v1/leases/n${i}`, payload: { holder: 'h' } })
  const watch = await stream(t, served, `?after=c0ffee.${count - 10}`, { 'last-event-id': 'c0ffee.10' })
  await watch.next()
  const seen: number[] = []
  while (seen.length < count - 10) seen.push(JSON.parse((await watch.next())?.data ?? '').seq)
  const expected = Array.from({ length: count - 10 }, (_, i) => i + 11)
  t.same(seen, expected, 'over several pages, nothing lost and nothing twice')
  await acquire(served, 'live')
  t.match(await watch.next(), { id: `c0ffee.${count + 1}` }, 'and then it is live')
})

t.test('a cursor that cannot be resumed is rejected before the stream begins', async (t) => {
  const served = await serve({ replica: new FakeReplica() })
  t.teardown(() => served.close())
  for (const [query, status, _code] of [
    ['?after=c1.99', 410, 'CURSOR_COMPACTED'],
    ['?after=other.0', 410, 'CURSOR_COMPACTED'],
    ['?after=x', 400, 'INVALID_ARGUMENT'],
    ['?prefix=a%20b', 400, 'INVALID_ARGUMENT'],
    ['?since=1', 400, 'INVALID_ARGUMENT'],
  ] as const) {
    const { response } = await stream(t, served, query)
    t.equal(response.status, status, query)
  }
})

t.test('buffering for a slow client is bounded, and it still gets every event', async (t) => {
  const replica = new FakeReplica()
  const served = await serve({ replica, limits: { streamBufferBytes: 100_000 } })
  t.teardown(() => served.close())
  const watch = await stream(t, served, '')
  await watch.next()
  const all = 20_000
  let reads = 0
  const read = replica.readEvents
  replica.readEvents = (query) => {
    reads++
    return read(query)
  }
  for (let seq = 1; seq <= all; seq += 100) {
    replica.publish(...Array.from({ length: 100 }, (_, i) => event(seq + i, 'n'.repeat(250))))
    await new Promise((resolve) => setImmediate(resolve))
  }
  const before = reads
  let seen = 0
  for (; seen < all; seen++) {
    const received = await watch.next()
    if (received?.id !== `c1.${seen + 1}`) return t.equal(received?.id, `c1.${seen + 1}`, 'in order')
  }
  t.equal(seen, all)
  t.ok(reads > before, 'the backlog was read from the history')
})

t.test('a client that stops reading is disconnected', async (t) => {
  const replica = new FakeReplica()
  const served = await serve({ replica, limits: { streamBufferBytes: 100_000, heartbeatMs: 50 } })
  t.teardown(() => served.close())
  const socket = connect(served.port, '127.0.0.1')
  socket.write('GET /v1/watch HTTP/1.1\r\nHost: localhost\r\n\r\n')
  await once(socket, 'readable')
  for (let seq = 1; seq <= 30_000; seq += 100) {
    replica.publish(...Array.from({ length: 100 }, (_, i) => event(seq + i, 'n'.repeat(250))))
    await new Promise((resolve) => setImmediate(resolve))
  }
  await until(() => served.telemetry.connectionRejections.length > 0)
  t.same(served.telemetry.connectionRejections, ['slow'])
  await until(() => served.telemetry.requests.some(([op]) => op === 'watch'))
  socket.destroy()
})

t.test('a watch whose cursor is compacted ends with CURSOR_COMPACTED', async (t) => {
  const replica = new FakeReplica()
  const served = await serve({ replica })
  t.teardown(() => served.close())
  for (let seq = 1; seq <= 2_000; seq++) replica.events.push(event(seq))
  const read = replica.readEvents
  replica.readEvents = async (query) => {
    replica.first = 1_500
    return read({ ...query, limit: 10 })
  }
  const watch = await stream(t, served, '?after=c1.0')
  let last = await watch.next()
  while (last !== null && last.event !== 'end') last = await watch.next()
  t.match(JSON.parse(last?.data ?? '{}'), { code: 'CURSOR_COMPACTED' })
  t.equal(await watch.next(), null, 'nothing follows')
})

t.test('a browser gets a transient error as an event stream that keeps its cursor', async (t) => {
  const replica = new FakeReplica()
  const served = await serve({ replica })
  t.teardown(() => served.close())
  replica.barrier = () => Promise.reject(new ProtocolError('NO_QUORUM', 'no leader'))
  const browser = { accept: 'text/event-stream', 'last-event-id': 'c1.99' }
  const { response, next } = await stream(t, served, '', browser)
  t.equal(response.status, 200, 'a browser reconnects only after a 200')
  const received = await next()
  t.match(received, { id: 'c1.99', event: 'end' })
  t.match(JSON.parse(received?.data ?? ''), { code: 'NO_QUORUM', status: 503 })
  t.equal(await next(), null)
  t.match(served.telemetry.requests, [['watch', 'failed', 'NO_QUORUM']])
  for (const accept of ['*/*', 'text/event-stream, application/json']) {
    const { response } = await stream(t, served, '?after=c1.99', { accept })
    t.equal(response.status, 503, `Accept: ${accept} gets a plain 503`)
  }
})

t.test('an idle stream gets heartbeats, and ends on disconnect or shutdown', async (t) => {
  const served = await serve({ limits: { heartbeatMs: 20 } })
  t.teardown(() => served.close())
  const watch = await stream(t, served, '')
  await watch.next()
  t.match(await watch.next(), { comment: 'still here' })
  watch.leave()
  await until(() => served.telemetry.requests.some(([op]) => op === 'watch'))
  t.same(served.telemetry.requests, [['watch', 'ok', '']])
  const other = await stream(t, served, '')
  await other.next()
  const closed = served.close()
  let last = await other.next()
  while (last !== null) last = await other.next()
  await closed
  t.pass('the stream ended')
})
