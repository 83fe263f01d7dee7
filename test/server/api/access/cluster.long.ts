/** Authentication in a three-member cluster, in virtual time. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type AccessChange, type ClientCommand, ERRORS, keyIdOf, OK, OP } from '@leasehold/protocol'
import { hashKey, newKey } from '#server/api/access/index.js'
import t, { type Test } from '#tap'
import { pause, startServing } from '../../../support/memory-cluster.js'
import type { MemoryMember } from '../../../support/memory-member.js'
import { scratch } from '../../../support/process.js'

const [FIRST, SECOND] = [newKey(), newKey()]
const INIT = { kind: 'init', hash: hashKey(FIRST) } as const
const CREATE = { kind: 'keyCreate', hash: hashKey(SECOND), owner: 'admin', roles: [] } as const

function submit({ replica }: MemoryMember, command: ClientCommand): Promise<number> {
  return new Promise((resolve) =>
    replica.submit(command, { reply: (_id, _attempt, code) => resolve(code), flush() {} }, 0, 1, Number.MAX_VALUE),
  )
}

async function startCluster(t: Test) {
  const cluster = await startServing(t)
  await cluster.advance(500)
  const change = async (change: AccessChange) =>
    t.equal(await cluster.until(submit(cluster.leader, { op: OP.accessChange, principal: 'operator', change })), OK)
  return { cluster, change }
}

t.test('a new key is valid on every member at once, and revoking it ends its sessions within a second', async (t) => {
  const { cluster, change } = await startCluster(t)
  await change(INIT)
  await cluster.advance(500)
  cluster.followers[0].isolate()
  await change(CREATE)
  const clients = cluster.members.map((member) => cluster.client({ credential: SECOND }, [member]))
  const ready = Promise.all(clients.map((client) => client.ready()))
  await cluster.advance(100)
  cluster.network.heal()
  await cluster.until(ready)
  const sessions = () => cluster.members.map(({ front }) => front!.sessions.count)
  t.same(sessions(), [1, 1, 1])
  await change({ kind: 'keyRevoke', id: keyIdOf(CREATE.hash) })
  await cluster.advance(999)
  t.same(sessions(), [0, 0, 0])
  for (const client of clients) await t.rejects(cluster.until(client.get('a')), { code: 'UNAUTHENTICATED' })
})

t.test(
  'when authentication is enabled, a client with a key keeps its lease and loss signal; others are rejected',
  async (t) => {
    const { cluster, change } = await startCluster(t)
    const [ready, other] = [cluster.client({ credential: FIRST }), cluster.client({ name: 'admin' })]
    const lease = await cluster.until(ready.acquire('a', { ttl: '1h' }))
    const lost = lease.lostSignal()
    await cluster.until(other.ready())
    await change(INIT)
    await cluster.advance(500)
    cluster.leader.kill()
    await cluster.until(lease.renew())
    await t.rejects(cluster.until(other.revoke('a')), { code: 'UNAUTHENTICATED' })
    await cluster.until(cluster.client({ credential: FIRST, name: 'operator' }).revoke('a'))
    await cluster.advance(500)
    t.equal(lost.reason?.reason, 'revoked')
  },
)

t.test(
  'a write accepted by a member that does not know yet that authentication is enabled is not executed',
  async (t) => {
    const { cluster, change } = await startCluster(t)
    await cluster.until(cluster.client().acquire('a', { ttl: '1h' }))
    const behind = cluster.followers[0]
    pause(cluster, behind, 100)
    await change(INIT)
    t.notOk(behind.replica.state.access.enabled)
    const answer = submit(behind, { op: OP.revoke, principal: 'admin', name: 'a', request: null })
    t.equal(await cluster.until(answer), ERRORS.OVERLOADED.wire)
    t.not(cluster.leader.replica.state.lease('a'), null)
  },
)

t.test('a standby survives a late key rotation, but fails if its key stays invalid for a minute', async (t) => {
  const { cluster, change } = await startCluster(t)
  for (const one of [INIT, CREATE]) await change(one)
  await cluster.until(cluster.client({ credential: FIRST }).acquire('a', { ttl: '1h' }))
  const credentialFile = join(scratch(t), 'key')
  writeFileSync(credentialFile, SECOND)
  const errors: unknown[] = []
  const leading = cluster
    .client({ credentialFile })
    .lead('a', { onError: (error) => void errors.push(error) }, async () => 'stop')
  await cluster.advance(500)
  await change({ kind: 'keyRevoke', id: keyIdOf(CREATE.hash) })
  await cluster.advance(2_000)
  t.match(errors[0], { code: 'UNAUTHENTICATED', retryable: true })
  const third = newKey()
  await change({ ...CREATE, hash: hashKey(third) })
  writeFileSync(credentialFile, third)
  await cluster.advance(10_000)
  t.equal(cluster.leader.replica.state.waiterCount, 1)
  await change({ kind: 'keyRevoke', id: keyIdOf(hashKey(third)) })
  await t.rejects(cluster.until(leading, 120_000), { code: 'UNAUTHENTICATED', retryable: false })
})

t.test('a key expires on time on an isolated member, and no clock that is set back revives it', async (t) => {
  const { cluster, change } = await startCluster(t)
  for (const one of [INIT, { ...CREATE, ttlMs: 10_000 }]) await change(one)
  // A session that a follower accepts before it has enabled authentication is closed again.
  await cluster.advance(500)
  const clients = cluster.members.map((member) => cluster.client({ credential: SECOND }, [member]))
  await cluster.until(Promise.all(clients.map((client) => client.ready())))
  const [isolated, slow] = cluster.followers
  const { expiresMs } = cluster.leader.replica.state.access.key(keyIdOf(CREATE.hash))!
  const appended = cluster.leader.replica.status.lastIndex
  slow.clock.shiftWall(-3_600_000)
  await cluster.advance(expiresMs! - cluster.leader.clock.wallMs() - 1)
  isolated.isolate()
  const sessions = () => cluster.members.map(({ front }) => front!.sessions.count)
  t.same(sessions(), [1, 1, 1])
  t.equal(cluster.leader.replica.status.lastIndex, appended, 'an idle cluster writes nothing until the key is due')
  await cluster.advance(999)
  t.same(sessions(), [0, 0, 0])
  cluster.network.heal()
  for (const { clock } of cluster.members) clock.shiftWall(-3_600_000)
  await cluster.advance(2_000)
  cluster.leader.kill()
  await t.rejects(cluster.until(cluster.client({ credential: SECOND }).get('a')), {
    code: 'UNAUTHENTICATED',
    message: /the key expired at/,
  })
})

t.test('a read with a valid key succeeds at a member that has not yet applied access init', async (t) => {
  const { cluster, change } = await startCluster(t)
  const lagging = cluster.followers[0]
  const client = cluster.client({ credential: FIRST }, [lagging])
  await cluster.until(client.ready())
  lagging.isolate()
  await change(INIT)
  const read = client.get('a')
  await cluster.advance(20)
  cluster.network.heal()
  t.equal(await cluster.until(read), null)
})

t.test('a key expires while the whole cluster is down, although cluster time stops', async (t) => {
  const { cluster, change } = await startCluster(t)
  for (const one of [INIT, { ...CREATE, ttlMs: 60_000 }]) await change(one)
  for (const member of cluster.members) member.kill()
  await cluster.advance(60_000)
  for (const member of cluster.members) await member.start()
  await t.rejects(cluster.until(cluster.client({ credential: SECOND }).get('a')), { message: /the key expired at/ })
  t.ok(cluster.leader.replica.state.timeMs < 60_000)
})
