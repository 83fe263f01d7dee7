/** A silent session loses its waiters within 3 s, but not its connection. A busy waiter still gets its lease. */
import { type Client, createClient } from '@leasehold/client'
import { TestMachine, TestTime } from '@leasehold/client/testing'
import { LIMITS } from '@leasehold/protocol'
import { Pinger, type Socket } from '@leasehold/server/session'
import { HTTP_LIMITS } from '#server/api/http/limits.js'
import type { Session } from '#server/api/session/session.js'
import t from '#tap'
import { BusyProcess, type Listener } from '../../../client/support/busy-process.js'
import { type MemoryCluster, startServing } from '../../../support/memory-cluster.js'

/** A client in its own process, whose connections are pinged as in production. */
function busyClient(cluster: MemoryCluster): { client: Client; process: BusyProcess } {
  const process = new BusyProcess(cluster.time)
  const find = (url: string): Listener | null => {
    const member = cluster.members.find((one) => one.url === url)!
    const { front, clock: machine, clients: network } = member
    if (front === null) return null
    const accept = (socket: Socket) => {
      const pinger = new Pinger(machine, HTTP_LIMITS)
      const session = front.accept(socket) as Session
      const markAlive = () => pinger.markAlive(pinged)
      const pinged = { isPaused: false, ping: () => process.io(markAlive), terminate: () => socket.drop() }
      pinger.add(pinged, session)
      return {
        message(data: Uint8Array | string) {
          markAlive()
          session.message(data)
        },
        drained: () => session.drained(),
        closed() {
          pinger.remove(pinged)
          void pinger.close(0)
          session.closed()
        },
      }
    }
    return { machine, network, accept, isUp: () => member.front === front }
  }
  const client = createClient(
    { endpoints: cluster.members.map(({ url }) => url), name: 'busy' },
    { clocks: process, dial: process.dialer(find, { dns: true }), randomBytes: (n) => cluster.random.bytes(n) },
  )
  return { client, process }
}

for (const ttlMs of [2_000, 40_000]) {
  t.test(`a holder that also waits keeps its lease through a rolling restart, with a TTL of ${ttlMs} ms`, async (t) => {
    const cluster = await startServing(t)
    await cluster.until(cluster.client().acquire('other', { ttl: '1h' }))
    const { client, process } = busyClient(cluster)
    let waiting = true
    void client.acquire('other', { wait: '1h' }).finally(() => (waiting = false))
    let working = true
    const held = client.withLease('n', { ttl: ttlMs, renewFor: '1h' }, async (lease) => {
      while (working) await process.step(ttlMs / 10)
      lease.assert()
    })
    held.catch(() => {})
    await cluster.advance(0.53 * ttlMs)
    for (const member of cluster.members) {
      await member.stop()
      await cluster.advance(ttlMs / 10)
      await member.start()
      await cluster.ready()
    }
    await cluster.advance(ttlMs)
    working = false
    await t.resolves(cluster.until(held))
    t.ok(waiting)
    process.freeze()
  })
}

t.test('a busy waiter gets the lease, even if it misses an offer', async (t) => {
  for (const [stepMs, freedMs] of [
    [1_000, 2_500],
    [4_000, 4_100],
    [4_000, 7_500],
    [12_000, 4_000],
  ] as const) {
    const cluster = await startServing(t, 1)
    const lease = await cluster.until(cluster.client().acquire('n', { ttl: '1h' }))
    const { client, process } = busyClient(cluster)
    let waiting = true
    const acquired = client.acquire('n', { ttl: 10 * stepMs, wait: '10m' }).finally(() => (waiting = false))
    await cluster.advance(100)
    void (async () => {
      while (waiting) await process.step(stepMs)
    })()
    await cluster.advance(freedMs)
    await cluster.until(lease.release())
    t.ok((await cluster.until(acquired, 6 * stepMs)).token > lease.token, `steps of ${stepMs} ms`)
    t.equal(process.dials, 1)
    process.freeze()
  }
})

t.test('after a stall of 5 s a waiter keeps its place, and a dead one is passed over after 3 s', async (t) => {
  for (const dead of [false, true]) {
    const cluster = await startServing(t, 1)
    const lease = await cluster.until(cluster.client().acquire('n', { ttl: '1h' }))
    const { client, process } = busyClient(cluster)
    const first = client.acquire('n', { wait: '10m', holder: 'first' })
    await cluster.advance(100)
    const second = cluster.client().acquire('n', { wait: '10m', holder: 'second' })
    await cluster.advance(100)
    if (dead) process.freeze()
    else void process.step(5_000)
    await cluster.advance(dead ? 3_000 : 5_020)
    await cluster.until(lease.release())
    t.equal((await cluster.until(Promise.race([first, second]), 100)).holder, dead ? 'second' : 'first')
    process.freeze()
  }
})

t.test('a waiter that is dropped in every step queues again before the next', async (t) => {
  const cluster = await startServing(t, 1)
  await cluster.until(cluster.client().acquire('n', { ttl: '1h' }))
  const { client, process } = busyClient(cluster)
  void client.acquire('n', { wait: '10m' })
  await cluster.advance(100)
  void (async () => {
    for (let step = 0; step < 6; step++) await process.step(4_000)
  })()
  const waiting: number[] = []
  await cluster.advance(500)
  for (let step = 0; step < 5; step++) {
    await cluster.advance(4_000)
    waiting.push(cluster.leader.front!.intake.waiting)
  }
  t.same(waiting, [1, 1, 1, 1, 1])
  process.freeze()
})

t.test('silent connections are kept for a tenth of the longest TTL, and only so many', async (t) => {
  const time = new TestTime()
  const pinger = new Pinger(new TestMachine(time), { ...HTTP_LIMITS, waitingPingMs: 3_600_000, slowClientsMax: 2 })
  const terminated: string[] = []
  const connect = (name: string) => {
    const terminate = () => {
      terminated.push(name)
      pinger.remove(socket)
    }
    const socket = { isPaused: name === 'paused', ping() {}, terminate }
    pinger.add(socket, { hasWaiters: false, dropWaiters() {} })
    return socket
  }
  const [, , busy] = ['oldest', 'dead', 'busy', 'paused'].map(connect)
  await time.advance(3 * HTTP_LIMITS.pingMs)
  t.same(terminated, ['oldest'])
  await time.advance(LIMITS.ttlMsMax / 10 - 1)
  t.same(terminated, ['oldest'])
  pinger.markAlive(busy!)
  await time.advance(HTTP_LIMITS.pingMs)
  t.same(terminated, ['oldest', 'dead'])
})
