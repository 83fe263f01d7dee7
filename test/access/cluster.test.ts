/** Authentication in a three-member cluster, in virtual time. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type AccessChange, type ClientCommand, ERRORS, keyIdOf, OK, OP } from '@leasehold/protocol'
import { hashKey, newKey } from '#server/access/index.js'
import t, { type Test } from '#tap'
import { scratch } from '../cli/support/process.js'
import { Trio, type TrioMember } from '../support/trio.js'

const [FIRST, SECOND] = [newKey(), newKey()]
const INIT = { kind: 'init', hash: hashKey(FIRST) } as const
const CREATE = { kind: 'keyCreate', hash: hashKey(SECOND), owner: 'admin', roles: [] } as const

function submit({ replica }: TrioMember, command: ClientCommand): Promise<number> {
  return new Promise((resolve) =>
    replica.submit(command, { reply: (_id, _attempt, code) => resolve(code), flush() {} }, 0, 1, Number.MAX_VALUE),
  )
}

async function startTrio(t: Test) {
  const trio = await Trio.serving()
  t.teardown(() => trio.close())
  await trio.advance(500)
  const change = async (change: AccessChange) =>
    t.equal(await trio.until(submit(trio.leader, { op: OP.accessChange, principal: 'operator', change })), OK)
  return { trio, change }
}

t.test('a new key is valid on every member at once, and revoking it ends its sessions within a second', async (t) => {
  const { trio, change } = await startTrio(t)
  await change(INIT)
  await trio.advance(500)
  trio.followers[0]!.isolate()
  await change(CREATE)
  const clients = trio.members.map((member) => trio.client({ credential: SECOND }, [member]))
  const ready = Promise.all(clients.map((client) => client.ready()))
  await trio.advance(100)
  trio.links.heal()
  await trio.until(ready)
  const sessions = () => trio.members.map(({ running }) => running!.sessions.count)
  t.same(sessions(), [1, 1, 1])
  await change({ kind: 'keyRevoke', id: keyIdOf(CREATE.hash) })
  await trio.advance(999)
  t.same(sessions(), [0, 0, 0])
  for (const client of clients) await t.rejects(trio.until(client.get('a')), { code: 'UNAUTHENTICATED' })
})

t.test(
  'when authentication is enabled, a client with a key keeps its lease and loss signal; others are rejected',
  async (t) => {
    const { trio, change } = await startTrio(t)
    const [ready, other] = [trio.client({ credential: FIRST }), trio.client({ name: 'admin' })]
    const lease = await trio.until(ready.acquire('a', { ttl: '1h' }))
    const lost = lease.lostSignal()
    await trio.until(other.ready())
    await change(INIT)
    await trio.advance(500)
    await trio.leader.kill()
    await trio.until(lease.renew())
    await t.rejects(trio.until(other.revoke('a')), { code: 'UNAUTHENTICATED' })
    await trio.until(trio.client({ credential: FIRST, name: 'operator' }).revoke('a'))
    await trio.advance(500)
    t.equal(lost.reason?.reason, 'revoked')
  },
)

t.test(
  'a write accepted by a member that does not know yet that authentication is enabled is not executed',
  async (t) => {
    const { trio, change } = await startTrio(t)
    await trio.until(trio.client().acquire('a', { ttl: '1h' }))
    const behind = trio.followers[0]!
    behind.pause(100)
    await change(INIT)
    t.notOk(behind.replica.state.access.enabled)
    const answer = submit(behind, { op: OP.revoke, principal: 'admin', name: 'a', request: null })
    t.equal(await trio.until(answer), ERRORS.OVERLOADED.wire)
    t.not(trio.leader.replica.state.lease('a'), null)
  },
)

t.test('a standby survives a late key rotation, but fails if its key stays invalid for a minute', async (t) => {
  const { trio, change } = await startTrio(t)
  for (const one of [INIT, CREATE]) await change(one)
  await trio.until(trio.client({ credential: FIRST }).acquire('a', { ttl: '1h' }))
  const credentialFile = join(scratch(t), 'key')
  writeFileSync(credentialFile, SECOND)
  const errors: unknown[] = []
  const leading = trio
    .client({ credentialFile })
    .lead('a', { onError: (error) => void errors.push(error) }, async () => 'stop')
  await trio.advance(500)
  await change({ kind: 'keyRevoke', id: keyIdOf(CREATE.hash) })
  await trio.advance(2_000)
  t.match(errors[0], { code: 'UNAUTHENTICATED', retryable: true })
  const third = newKey()
  await change({ ...CREATE, hash: hashKey(third) })
  writeFileSync(credentialFile, third)
  await trio.advance(10_000)
  t.equal(trio.leader.replica.state.waiterCount, 1)
  await change({ kind: 'keyRevoke', id: keyIdOf(hashKey(third)) })
  await t.rejects(trio.until(leading, 120_000), { code: 'UNAUTHENTICATED', retryable: false })
})

t.test('a key expires on time on an isolated member, and no clock that is set back revives it', async (t) => {
  const { trio, change } = await startTrio(t)
  for (const one of [INIT, { ...CREATE, ttlMs: 10_000 }]) await change(one)
  const clients = trio.members.map((member) => trio.client({ credential: SECOND }, [member]))
  await trio.until(Promise.all(clients.map((client) => client.ready())))
  const [isolated, slow] = trio.followers as [TrioMember, TrioMember]
  const { expiresMs } = trio.leader.replica.state.access.key(keyIdOf(CREATE.hash))!
  const appended = trio.leader.replica.status.lastIndex
  slow.running!.machine.shiftWall(-3_600_000)
  await trio.advance(expiresMs! - trio.leader.running!.machine.wallMs() - 1)
  isolated.isolate()
  const sessions = () => trio.members.map(({ running }) => running!.sessions.count)
  t.same(sessions(), [1, 1, 1])
  t.equal(trio.leader.replica.status.lastIndex, appended, 'an idle cluster writes nothing until the key is due')
  await trio.advance(999)
  t.same(sessions(), [0, 0, 0])
  trio.links.heal()
  for (const { running } of trio.members) running!.machine.shiftWall(-3_600_000)
  await trio.advance(2_000)
  await trio.leader.kill()
  await t.rejects(trio.until(trio.client({ credential: SECOND }).get('a')), {
    code: 'UNAUTHENTICATED',
    message: /the key expired at/,
  })
})

t.test('a read with a valid key succeeds at a member that has not yet applied access init', async (t) => {
  const { trio, change } = await startTrio(t)
  const lagging = trio.followers[0]!
  const client = trio.client({ credential: FIRST }, [lagging])
  await trio.until(client.ready())
  lagging.isolate()
  await change(INIT)
  const read = client.get('a')
  await trio.advance(20)
  trio.links.heal()
  t.equal(await trio.until(read), null)
})

t.test('a key expires while the whole cluster is down, although cluster time stops', async (t) => {
  const { trio, change } = await startTrio(t)
  for (const one of [INIT, { ...CREATE, ttlMs: 60_000 }]) await change(one)
  for (const member of trio.members) await member.kill()
  await trio.advance(60_000)
  await trio.until(Promise.all(trio.members.map((member) => member.start())))
  await t.rejects(trio.until(trio.client({ credential: SECOND }).get('a')), { message: /the key expired at/ })
  t.ok(trio.leader.replica.state.timeMs < 60_000)
})
