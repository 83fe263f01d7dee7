/** Tests Leasehold-Poll-Ms and Leasehold-Cluster-Id on three in-memory members, in simulated time. */

import { subscribe } from 'node:diagnostics_channel'
import type { Socket } from 'node:net'
import type { FastifyRequest } from 'fastify'
import t from '#tap'
import { httpOf } from '../../../support/member.js'
import { startCluster } from '../../replica/support/cluster.js'

const STILL_WAITING = { status: 409, code: 'STILL_WAITING', retryable: true }

/** The socket of the request that was handled last. */
let lastSocket: Socket
subscribe('tracing:fastify.request.handler:start', (message) => {
  lastSocket = (message as { request: FastifyRequest }).request.raw.socket
})

// The tests share one cluster. Members 0 and 1 are followers; 2 is the leader.
const cluster = await startCluster(3)
await cluster.serve()
const members = [...cluster.followers, cluster.leader]
const apps = await Promise.all(members.map((member) => httpOf(member)))
t.teardown(() => cluster.until(Promise.all(apps.map((app) => app.close()))))
let leases = 0

/** Acquires a new lease, and returns functions that act on it. */
async function start() {
  const name = `lease-${++leases}`
  const send = async (at: number, method: 'PUT' | 'POST', path: string, payload: object, headers = {}) => {
    const response = await apps[at]!.inject({ method, url: `/v1/leases/${name}${path}`, payload, headers })
    return { status: response.statusCode, ...response.json() }
  }
  const open = (at: number, holder: string, fields = {}, pollMs = 500) => {
    const headers = { 'idempotency-key': `${name}/${holder}`, 'leasehold-poll-ms': pollMs }
    return send(at, 'PUT', '', { holder, waitMs: 60_000, ...fields }, headers)
  }
  const { replica } = members[2]!
  const { token } = await cluster.until(send(2, 'PUT', '', { holder: 'owner', ttlMs: 600_000 }))
  return {
    name,
    token,
    send,
    open,
    poll: (...args: Parameters<typeof open>) => cluster.until(open(...args)),
    release: () => cluster.until(send(2, 'POST', '/release', { token })),
    /** The queue, with `?` after a disconnected waiter. */
    queue: () =>
      replica.state.waiters(name, 10).waiters.map(({ holder, connected }) => holder + (connected ? '' : '?')),
  }
}

t.test('polls keep the place and the deadline, and only the first is written to the log', async (t) => {
  const { poll, send, queue } = await start()
  const submitted = t.capture(members[0]!.replica, 'submit', members[0]!.replica.submit)
  const startMs = cluster.clock.monotonicMs()
  const elapsedMs = () => cluster.clock.monotonicMs() - startMs
  t.match(await poll(0, 'first', { waitMs: 7_000 }), STILL_WAITING)
  t.ok(elapsedMs() >= 500 && elapsedMs() <= 510, 'answered after the poll time')
  void send(1, 'PUT', '', { holder: 'second', waitMs: 60_000 })
  for (const pollMs of [1, 500, 3_000]) {
    await cluster.advance(900)
    t.same(queue(), ['first', 'second'], 'connected between polls')
    t.match(await poll(0, 'first', {}, pollMs), STILL_WAITING)
  }
  t.match(await poll(0, 'first'), { status: 409, code: 'LEASE_HELD' })
  t.ok(elapsedMs() >= 7_000 && elapsedMs() < 7_200, 'the first waitMs fixed the deadline')
  t.equal(submitted().length, 1)
})

t.test('an offer between polls is returned by the next poll, on any member', async (t) => {
  const { poll, send, release } = await start()
  void send(1, 'PUT', '', { holder: 'earlier', waitMs: 60_000 })
  t.match(await poll(0, 'urgent', { priority: 1 }, 1), STILL_WAITING, 'a poll is not answered before it is queued')
  await release()
  const offer = { status: 202, holder: 'urgent', clusterId: 'cluster', clusterMs: Number }
  for (const at of [0, 1]) t.match(await poll(at, 'urgent', { priority: 1 }), offer)
})

t.test('a client that stops polling is disconnected after 1 s, and removed after the grace period', async (t) => {
  const { poll, open, queue } = await start()
  await poll(0, 'h')
  await cluster.advance(1_100)
  t.same(queue(), ['h?'])
  await poll(0, 'h')
  t.same(queue(), ['h'], 'a late poll reconnects')
  await cluster.advance(6_200)
  t.same(queue(), [])
  void open(0, 'crashed')
  await cluster.advance(100)
  lastSocket.emit('close')
  await cluster.advance(100)
  t.same(queue(), ['crashed?'], 'closing an open poll disconnects at once')
})

t.test('a member that thaws with an abandoned poll does not disconnect the waiter', async (t) => {
  for (const parked of [true, false]) {
    const { poll, open, send, queue, release } = await start()
    await poll(parked ? 0 : 2, 'first')
    void send(2, 'PUT', '', { holder: 'second', waitMs: 60_000 })
    members[0]!.clock.stall(301)
    const moved = open(1, 'first', {}, 60_000)
    await cluster.advance(300)
    // The frozen member reads the request and the end of its connection together.
    const earlier = lastSocket
    void open(0, 'first')
    while (lastSocket === earlier) await cluster.time.settle()
    lastSocket.emit('close')
    await cluster.advance(1)
    const seen = new Set<string>()
    for (let ms = 0; ms < 1_500; ms += 5) {
      await cluster.advance(5)
      seen.add(queue().join())
    }
    t.same([...seen], ['first,second'])
    await release()
    t.match(await cluster.until(moved), { status: 202, holder: 'first' })
  }
})

t.test('two open polls on different members do not keep taking the waiter from each other', async (t) => {
  const { open, release } = await start()
  const submitted = members.map(({ replica }) => t.capture(replica, 'submit', replica.submit))
  const polls = [0, 0, 1].map((at) => open(at, 'h', {}, 60_000))
  await cluster.advance(2_000)
  t.ok(submitted.flatMap((calls) => calls()).length <= 5)
  await release()
  const offers = await cluster.until(Promise.all(polls))
  for (const offer of offers) t.match(offer, { status: 202, token: offers[0].token })
})

t.test('waitForever needs no waitMs, and keeps its place at another member', async (t) => {
  const { poll, send, release, queue } = await start()
  const forever = { waitMs: 0, waitForever: true }
  t.match(await poll(0, 'a', forever), STILL_WAITING)
  const keyless = send(1, 'PUT', '', { holder: 'b', waitForever: true })
  t.match(await poll(1, 'a', forever), STILL_WAITING)
  t.same(queue(), ['a', 'b'])
  await release()
  const { status, token } = await poll(1, 'a', forever)
  t.equal(status, 202)
  await cluster.until(send(1, 'POST', '/release', { token }))
  t.match(await cluster.until(keyless), { status: 202 })
})

t.test('a poll is checked like any other request', async (t) => {
  const { name, poll, send, queue } = await start()
  const acquire = (headers: object) => cluster.until(send(0, 'PUT', '', { holder: 'h', waitMs: 1_000 }, headers))
  t.match(await acquire({ 'leasehold-poll-ms': 500 }), { status: 400, detail: /Idempotency-Key/ })
  for (const pollMs of [0, 3_600_001, 0.5]) t.match(await poll(0, 'h', {}, pollMs), { status: 400, detail: /Poll-Ms/ })
  await poll(0, 'h')
  t.match(await poll(0, 'h', { ttlMs: 500 }), { code: 'IDEMPOTENCY_MISMATCH' })
  const cancel = (key: string) => cluster.until(send(1, 'POST', '/cancel', {}, { 'idempotency-key': `${name}/${key}` }))
  t.match(await cancel('other'), { status: 200, canceled: true, matched: false })
  t.match(await cancel('h'), { status: 200, canceled: true, matched: true })
  t.match(await poll(0, 'h'), { code: 'STALE' })
  t.same(queue(), [])
})

t.test('a request for another cluster is not executed', async (t) => {
  const { token, send } = await start()
  const call = (path: string, id: string) =>
    cluster.until(send(0, 'POST', path, { token }, { 'leasehold-cluster-id': id }))
  t.match(await call('/release', 'other'), { status: 421, code: 'WRONG_CLUSTER', detail: /cluster, not other/ })
  const before = await call('/renew', 'cluster')
  await cluster.advance(1_000)
  const after = await call('/renew', 'cluster')
  t.match(after, { status: 200, clusterId: 'cluster' })
  t.ok(Math.abs(after.clusterMs - before.clusterMs - 1_000) < 50, 'clusterMs follows cluster time')
})
