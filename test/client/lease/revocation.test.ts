/**
 * Revocation tracking: a lost signal fires within seconds even if the lease ended while the client was disconnected.
 */
import { ERRORS, OK, OP } from '@leasehold/protocol'
import t from '#tap'
import { FakeWorld } from '../support/fake.js'

/** Creates an idle client that holds a one-hour lease. `ended` returns whether the cluster has revoked it. */
async function setUpHolder(ended: () => boolean) {
  const world = new FakeWorld()
  const client = world.client()
  const lease = await client.acquire('n', { ttl: '1h' })
  world.answer = (request) => {
    if (request.op === OP.get && !ended())
      return [OK, ['n', 'holder', lease.token, 3_600_000, 3_000_000, 'held', 0, null]]
    if (request.op === OP.renew && ended()) return [ERRORS.LEASE_LOST.wire, lease.token, 'revoked']
    return world.obliging(request)
  }
  return { world, client, lease }
}

t.test('a lost signal fires for a revocation that happened while disconnected', async (t) => {
  let revoked = false
  const { world, client, lease } = await setUpHolder(() => revoked)
  const signal = lease.lostSignal()
  world.listening = false
  world.network.cut()
  await world.time.advance(30_000)
  t.notOk(signal.aborted)
  revoked = true
  world.listening = true
  await world.time.advance(2_000)
  t.match(signal, { aborted: true, reason: { reason: 'revoked' } })
  await world.time.advance(1_000)
  const { dials } = world
  world.network.cut()
  await world.time.advance(10_000)
  t.equal(world.dials, dials, 'with no listener left, the client does not reconnect')
  await world.time.until(client.close())
})

t.test('a client with a lost signal detects an unresponsive member', async (t) => {
  let revoked = false
  const { world, client, lease } = await setUpHolder(() => revoked)
  const signal = lease.lostSignal()
  await world.time.advance(10_000)
  world.freeze()
  revoked = true
  await world.time.advance(4_500)
  world.freeze(false)
  await world.time.advance(1_500)
  t.ok(signal.aborted)
  await world.time.until(client.close())
})

t.test('reconnecting checks a held lease without renewing it', async (t) => {
  const { world, client, lease } = await setUpHolder(() => false)
  lease.lostSignal()
  for (let i = 0; i < 5; i++) {
    world.network.cut()
    await world.time.advance(2_000)
  }
  t.equal(world.connections.length, 6)
  t.equal(world.got(OP.get).length, 5)
  t.equal(world.got(OP.renew).length, 0)
  t.ok(lease.remainingMs() > 0)
  await world.time.until(client.close())
})

t.test('a lost signal fires for a revocation that happened before it was requested', async (t) => {
  let revoked = false
  const { world, client, lease } = await setUpHolder(() => revoked)
  world.network.cut()
  revoked = true
  await world.time.advance(10_000)
  t.equal(world.dials, 1, 'a lease alone needs no connection')
  const signal = lease.lostSignal()
  await world.time.advance(10)
  t.ok(signal.aborted)
  await world.time.until(client.close())
})

t.test('a lost signal fires for an earlier revocation even if the client has since reconnected', async (t) => {
  let revoked = false
  const { world, client, lease } = await setUpHolder(() => revoked)
  world.network.cut()
  revoked = true
  await world.time.until(client.ready())
  const signal = lease.lostSignal()
  await world.time.advance(10)
  t.ok(signal.aborted)
  await world.time.until(client.close())
})
