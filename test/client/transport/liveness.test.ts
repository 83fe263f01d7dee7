/** The timeouts after which a client pings its member and leaves it follow the measured round trips. */
import type { Client, ClientOptions } from '@leasehold/client'
import t from '#tap'
import { FakeCluster } from '../support/fake-cluster.js'

/** Connects a client over links whose round trips take `roundTripMs()`, and makes some requests. */
async function connect(roundTripMs: () => number, count = 3): Promise<[FakeCluster, Client]> {
  const cluster = new FakeCluster(count)
  for (const { network } of cluster.members) network.latencyMs = () => roundTripMs() / 2
  const client = cluster.client({ preferLeader: false })
  for (let i = 0; i < 3; i++) await cluster.time.until(client.ready())
  return [cluster, client]
}

/** Freezes the client's member, and returns how long the client takes to dial another one. */
async function timeToLeave(cluster: FakeCluster, client: Client): Promise<number> {
  await cluster.time.advance(300)
  const { unused, time } = cluster
  const startMs = time.nowMs
  cluster.used.freeze()
  await time.until(client.acquire('n'))
  await time.until(client.close())
  return Math.min(...unused.flatMap(({ dialsMs }) => dialsMs)) - startMs
}

t.test('the time to leave a frozen member grows with the round trip, between a floor and a ceiling', async (t) => {
  const leftMs: number[] = []
  for (const roundTripMs of [0, 20, 80, 200, 400]) leftMs.push(await timeToLeave(...(await connect(() => roundTripMs))))
  t.strictSame(leftMs, [250, 250, 360, 650, 750])
})

t.test('the timeouts shrink again after a slow period', async (t) => {
  let roundTripMs = 200
  const [cluster, client] = await connect(() => roundTripMs)
  roundTripMs = 2
  for (let i = 0; i < 30; i++) {
    await cluster.time.advance(250)
    await cluster.time.until(client.ready())
  }
  t.equal(await timeToLeave(cluster, client), 250)
})

t.test('a slow request to a member that answers pings does not raise the timeouts', async (t) => {
  const [cluster, client] = await connect(() => 0)
  const { used, time, state } = cluster
  used.answer = (request) => {
    const [code, ...fields] = state.execute(request)
    time.after(400, () => request.connection.reply([request.id, request.attempt, code, fields]))
    return null
  }
  await time.until(client.acquire('slow'))
  t.equal(await timeToLeave(cluster, client), 250)
})

t.test('a distant, jittery link causes no reconnect, for requests or for a waiter', async (t) => {
  let sample = 0
  const [cluster, client] = await connect(() => 250 + ((sample++ * 37) % 200))
  for (let i = 0; i < 20; i++) await cluster.time.until(client.acquire(`n/${i}`))
  cluster.state.hold('held')
  await cluster.time.until(client.acquire('held', { wait: '20s' }).catch(() => {}))
  t.equal(cluster.dials, 1)
  await cluster.time.until(client.close())
})

t.test('pauses of the member cause no reconnect, even if they grow', async (t) => {
  const [cluster, client] = await connect(() => 0)
  for (const pauseMs of [240, 450, 700]) {
    await cluster.time.advance(500)
    cluster.used.freeze()
    const acquired = client.acquire(`n/${pauseMs}`)
    await cluster.time.advance(pauseMs)
    cluster.used.freeze(false)
    await cluster.time.until(acquired)
    t.equal(cluster.dials, 1, `${pauseMs} ms`)
  }
  await cluster.time.until(client.close())
})

t.test('a member that has just reported overload gets more time', async (t) => {
  const [cluster, client] = await connect(() => 0)
  cluster.used.refuse('OVERLOADED')
  await cluster.time.until(client.get('n', { timeout: 1 }).catch(() => {}))
  t.equal(await timeToLeave(cluster, client), 650)
})

t.test('with one endpoint, a pause of a second causes no reconnect', async (t) => {
  const [cluster, client] = await connect(() => 0, 1)
  cluster.used.freeze()
  const acquired = client.acquire('n')
  await cluster.time.advance(1_000)
  cluster.used.freeze(false)
  await cluster.time.until(acquired)
  await cluster.time.advance(5_000)
  t.equal(cluster.dials, 1)
  await cluster.time.until(client.close())
})

t.test('a member is not left while a large reply arrives slowly, but is once the bytes stop', async (t) => {
  for (const count of [1, 3]) {
    const [cluster, client] = await connect(() => 0, count)
    const { used, time } = cluster
    used.freeze()
    client.get('n', { timeout: '1m' }).catch(() => {})
    for (let i = 0; i < 50; i++) {
      await time.advance(100)
      used.partialBytes += 1_000
    }
    t.equal(cluster.dials, 1)
    await time.advance(count === 1 ? 2_200 : 700)
    t.equal(cluster.dials, 2)
    await time.until(client.close())
  }
})

t.test('a call that cannot be resent for free outlasts a pause of under half a second', async (t) => {
  const calls = {
    'a take': [{}, (client) => client.admit('api', 'key')],
    'a single attempt': [{ retries: false }, (client) => client.acquire('n')],
  } satisfies Record<string, [Partial<ClientOptions>, (client: Client) => Promise<unknown>]>
  for (const [name, [options, call]] of Object.entries(calls)) {
    const cluster = new FakeCluster()
    const client = cluster.client(options)
    await cluster.time.until(client.ready())
    await cluster.time.advance(300)
    cluster.used.freeze()
    call(client).catch(() => {})
    await cluster.time.advance(499)
    const during = cluster.dials
    await cluster.time.advance(1)
    t.strictSame([during, cluster.dials], [1, 2], name)
    await cluster.time.until(client.close())
  }
})

t.test('takes that time out quickly still make the client leave a frozen member', async (t) => {
  const [cluster, client] = await connect(() => 0)
  await cluster.time.advance(300)
  cluster.used.freeze()
  for (let i = 0; i < 6; i++) {
    client.admit('api', 'key', 1, { timeout: 100 }).catch(() => {})
    await cluster.time.advance(100)
  }
  t.equal(cluster.dials, 2)
  await cluster.time.until(client.close())
})

t.test('a single attempt that fails names the member that did not answer', async (t) => {
  const cluster = new FakeCluster()
  const client = cluster.client({ retries: false })
  await cluster.time.until(client.ready())
  const frozen = cluster.used
  frozen.freeze()
  await t.rejects(cluster.time.until(client.acquire('n')), {
    code: 'UNREACHABLE',
    message: `No member could be reached in time: ${frozen.url} did not answer in time`,
  })
  await cluster.time.until(client.close())
})

t.test('a take gets its half second even if a lease call was overdue first', async (t) => {
  for (const laterMs of [0, 20, 240]) {
    const [cluster, client] = await connect(() => 0)
    await cluster.time.advance(300)
    cluster.used.freeze()
    client.acquire('n').catch(() => {})
    await cluster.time.advance(laterMs)
    client.admit('api', 'key').catch(() => {})
    await cluster.time.advance(499 - laterMs)
    const during = cluster.dials
    await cluster.time.advance(1)
    t.strictSame([during, cluster.dials], [1, 2], `sent ${laterMs} ms later`)
    await cluster.time.until(client.close())
  }
})
