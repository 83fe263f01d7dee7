/** A changed init key stops the start, and no rotation, upgrade or restore locks anyone out. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type AccessChange, INIT_KEY_FORMAT, keyIdOf, OK, OP } from '@leasehold/protocol'
import {
  bootstrapKeyOf,
  checkBootstrapKey,
  hashKey,
  installBootstrapKey,
  isUnknownKey,
  newKey,
} from '#server/api/access/index.js'
import t, { type Test } from '#tap'
import { ROOT } from '../../../docs/tour/pages.js'
import { type EngineCluster, onModel, onPostgres, POSTGRES_KEYS, touches } from '../../log/external/support/cluster.js'
import type { Member } from '../../log/external/support/member.js'
import { acceptLoss } from '../../log/external/support/postgres.js'
import { AccessFixture, eventually } from './fixture.js'

const idOf = (key: string): string => keyIdOf(hashKey(key))

/** A server that was set up with `oldKey`, and has then refused `nextKey`. */
async function refusedServer(t: Test) {
  const fixture = new AccessFixture(t)
  const [oldKey, nextKey] = [newKey(), newKey()]
  const start = (value: string) => fixture.start({ keyVariable: { name: 'KEY', value } })
  const statuses = () =>
    Promise.all([oldKey, nextKey].map(async (key) => (await fixture.request(key, 'GET /v1/access/keys')).status))
  await start(oldKey)
  const { message } = await start(nextKey).then(
    () => new Error('started'),
    (error: Error) => error,
  )
  t.match(message, /^KEY: the cluster does not have this key/)
  const file = fixture.file('new.key', nextKey)
  const run = async (line: string, key: string) =>
    t.match(await fixture.cli(line.replace('FILE', file).replace(/ID$/, idOf(oldKey)), key), { code: 0 }, line)
  return { fixture, oldKey, nextKey, message, file, start, statuses, run }
}

const commandsIn = (text: string): string[] => [...text.matchAll(/["`]leasehold ([^"`]+)/g)].map(([, line]) => line!)

for (const source of ['message', 'manual'])
  t.test(`the steps in the ${source} rotate the admin key`, async (t) => {
    const { oldKey, nextKey, message, start, statuses, run } = await refusedServer(t)
    const page = readFileSync(join(ROOT, 'docs/run/security.md'), 'utf8')
    const [register, ...rest] = commandsIn(source === 'message' ? message : /### The admin key[^#]+/.exec(page)![0])
    await start(oldKey)
    t.same(await statuses(), [200, 401], 'the refused start changed nothing')
    await run(register!, oldKey)
    await start(nextKey)
    t.same(await statuses(), [200, 200])
    for (const line of rest) await run(line, nextKey)
    for (const key of [oldKey, nextKey]) {
      await start(key)
      t.same(await statuses(), [401, 200], 'it starts with either key, and the old one stays revoked')
    }
  })

t.test('the steps in the message replace a lost admin key', async (t) => {
  const { fixture, nextKey, message, file, start, statuses, run } = await refusedServer(t)
  t.match(message, /one start that has LEASEHOLD_ACCESS_RESCUE_FILE=FILE/)
  await fixture.start({ keyFile: { kind: 'rescue', path: file }, keyVariable: { name: 'KEY', value: nextKey } })
  t.same(await statuses(), [200, 200], 'the key works as soon as the member serves')
  await start(nextKey)
  await run(commandsIn(message).at(-1)!, nextKey)
  t.same(await statuses(), [401, 200])
})

t.test('a restore keeps a newer admin key, and revives no key that the backup has revoked', async (t) => {
  const { fixture, oldKey, nextKey, start, run } = await refusedServer(t)
  const startOn = (name: string, value: string) =>
    fixture.start({ dataPath: join(fixture.folder, name), keyVariable: { name: 'KEY', value } })
  const restore = (backup: string, name: string) =>
    run(`restore ${join(fixture.folder, backup)} --name n1 --data ${join(fixture.folder, name)}`, oldKey)
  const whoAmI = (key: string) => fixture.request(key, 'GET /v1/access/whoami')
  await start(oldKey)
  await run(`backup ${join(fixture.folder, 'before')}`, oldKey)
  await run('access key create admin --from FILE', oldKey)
  await run('access key revoke ID', nextKey)
  await run(`backup ${join(fixture.folder, 'after')}`, nextKey)

  await restore('before', 'older')
  await startOn('older', nextKey)
  const { help } = JSON.parse(/^.*"init key newer than the state".*$/m.exec(fixture.log)![0])
  await run(commandsIn(help)[0]!, nextKey)
  t.match([await whoAmI(oldKey), await whoAmI(nextKey)], [{ status: 401 }, { status: 200 }])
  await t.rejects(startOn('older', newKey()), /does not have this key/)

  await restore('after', 'newer')
  fixture.log = ''
  await startOn('newer', oldKey)
  t.match(await whoAmI(oldKey), { status: 401, body: { reason: 'formerInitKey' } })
  t.equal((await whoAmI(newKey())).body.reason, undefined)
  await eventually(() => fixture.log.includes('init key recorded'))
  await t.rejects(startOn('newer', newKey()), /does not have this key/)
})

/** What a server does with its init key once its replica has started. */
async function admit({ cluster, replica, clock, telemetry }: Member, value: string): Promise<'starts' | 'refuses'> {
  const key = bootstrapKeyOf({ name: 'KEY', value })
  try {
    if (isUnknownKey(key, replica.state.access)) await cluster.until(checkBootstrapKey(key, replica, clock, telemetry))
  } catch (error) {
    if (/does not have this key/.test((error as Error).message)) return 'refuses'
    throw error
  }
  installBootstrapKey(key, replica, clock, telemetry)
  return 'starts'
}

async function restart(member: Member, key: string): Promise<string> {
  await member.stop()
  await member.start()
  return admit(member, key)
}

async function change({ leader }: EngineCluster, change: AccessChange): Promise<void> {
  const { code } = await leader.call({ op: OP.accessChange, principal: 'admin', change })
  if (code !== OK) throw new Error(`${change.kind} failed with ${code}`)
}
const register = (key: string): AccessChange => ({ kind: 'keyCreate', hash: hashKey(key), owner: 'admin', roles: [] })
const validKeys = ({ leader }: EngineCluster): string[] => leader.replica.state.access.keys().map(({ id }) => id)

t.test('an accepted loss that undoes a rotation keeps the new key', async (t) => {
  const cluster = await onPostgres(t, 1, { limits: { witnessMs: 3_000 } })
  const [oldKey, nextKey] = [newKey(), newKey()]
  await admit(cluster.leader, oldKey)
  const from = cluster.postgres.save()
  await change(cluster, register(nextKey))
  cluster.leader.kill()
  cluster.postgres.promote({ from })
  await acceptLoss(cluster, 3_000)
  const member = cluster.add().launch()
  const { promise: released, resolve: release } = Promise.withResolvers<void>()
  const isAppend = touches('put', { key: POSTGRES_KEYS.end })
  cluster.postgresClient(member).intercept = (transaction) => (isAppend(transaction) ? released : 'normal')
  await cluster.waitFor('it leads, and has yet to record the loss', () => member.up && member.log.leading)
  cluster.time.after(300, release)
  t.same([await admit(member, nextKey), validKeys(cluster).includes(idOf(nextKey))], ['starts', true])
  t.equal(await restart(member, newKey()), 'refuses')
})

t.test('a changed key is refused after a loss that a member has outlived', async (t) => {
  const cluster = await onPostgres(t, 1)
  const { leader } = cluster
  await admit(leader, newKey())
  await acceptLoss(cluster)
  await cluster.waitFor('the key is recorded again', () => leader.logged('init key recorded') === 1)
  t.equal(await restart(leader, newKey()), 'refuses')
})

for (const [engine, start] of [
  ['PostgreSQL', onPostgres],
  ['etcd', onModel],
] as const) {
  t.test(`${engine}: of two members that enable authentication with different keys, one refuses`, async (t) => {
    const cluster = await start(t, 2)
    const outcomes = cluster.members.map(({ replica, clock, telemetry }) =>
      checkBootstrapKey(bootstrapKeyOf({ name: 'KEY', value: newKey() }), replica, clock, telemetry),
    )
    const settled = await cluster.until(Promise.allSettled(outcomes))
    t.same(settled.map(({ status }) => status).sort(), ['fulfilled', 'rejected'])
  })

  t.test(`${engine}: a member that has yet to apply the new key's registration does not refuse it`, async (t) => {
    const cluster = await start(t, 2)
    const [oldKey, nextKey] = [newKey(), newKey()]
    const [member] = cluster.followers
    await admit(cluster.leader, oldKey)
    member.freeze(200)
    await change(cluster, register(nextKey))
    t.equal(member.replica.state.access.key(idOf(nextKey)), null)
    t.equal(await admit(member, nextKey), 'starts')
    await cluster.advance(1_000)
    await change(cluster, register(newKey()))
    for (const key of [oldKey, nextKey]) await change(cluster, { kind: 'keyRevoke', id: idOf(key) })
    for (const key of [oldKey, nextKey]) t.equal(await restart(member, key), 'starts', 'a revoked key is harmless')
    t.same([await restart(member, newKey()), validKeys(cluster).length], ['refuses', 1])
  })

  t.test(`${engine}: a rolling upgrade records each member's leftover key, and then refuses others`, async (t) => {
    const cluster = await start(t, 0)
    const hold = (holdFormat: number | undefined) => Object.assign(cluster.options.replica!, { holdFormat })
    hold(INIT_KEY_FORMAT - 1)
    await cluster.start(2)
    const [first, last] = cluster.members as [Member, Member]
    const [valid, revoked, unknown] = [newKey(), newKey(), newKey()]
    await admit(first, revoked)
    await change(cluster, register(valid))
    await change(cluster, { kind: 'keyRevoke', id: idOf(revoked) })
    hold(undefined)
    t.same([await restart(first, revoked), first.logged('init key ignored')], ['starts', 1])
    await last.stop()
    await last.start()
    const isRecorded = (key: string) => () => last.replica.state.access.initKeys.has(hashKey(key))
    await cluster.waitFor("the first member's key is recorded", isRecorded(revoked))
    t.same([await admit(last, unknown), last.logged('init key ignored')], ['starts', 1])
    await cluster.waitFor("the last member's key is recorded", isRecorded(unknown))
    t.same([await restart(first, revoked), await restart(last, unknown)], ['starts', 'starts'])
    t.same([await restart(first, newKey()), validKeys(cluster)], ['refuses', [idOf(valid)]])
  })
}
