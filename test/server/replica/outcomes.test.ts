/** Outcome records survive restarts and snapshots, and wait for their format. */
import { type ClientCommand, ERRORS, logIndex, OK, OP, OUTCOME_FORMAT, RUNS_FORMAT } from '@leasehold/protocol'
import t from '#tap'
import { tokenOf } from '../../support/replies.js'
import { startCluster } from './support/cluster.js'
import { acquire, assertSameHistory, release, renew } from './support/commands.js'
import { assertOutcomes, failing, hang, writeOutcomes } from './support/outcomes.js'

t.test('records and windows survive a restart of every member', async (t) => {
  const cluster = await startCluster(3)
  const written = await writeOutcomes(cluster.followers[0])
  for (const member of cluster.members) member.kill()
  for (const member of cluster.members) await member.start()
  await cluster.ready()
  await assertOutcomes(t, cluster.followers[0], written)
})

t.test('they reach a member in a snapshot', async (t) => {
  const cluster = await startCluster(3, 1, { tailEntries: 8 })
  const { leader } = cluster
  const [behind] = cluster.followers
  const needed = logIndex(behind.replica.status.appliedIndex + 1)
  behind.kill()
  const written = await writeOutcomes(leader)
  for (let n = 0; n < 60; n++) {
    await leader.call(acquire(`busy/${n}`))
    await cluster.advance(20)
  }
  await cluster.advance(800)
  await t.rejects(leader.store.entries(needed, needed)[Symbol.asyncIterator]().next(), /not within/)
  await behind.start({ tailEntries: 8 })
  await cluster.ready()
  await assertOutcomes(t, behind, written)
  await assertSameHistory(t, cluster)
})

t.test('a held format logs nothing about outcomes', async (t) => {
  const cluster = await startCluster(3, 1, { holdFormat: OUTCOME_FORMAT - 1 })
  const [member] = cluster.followers
  const token = tokenOf(await member.call(acquire('held')))
  const droppable = [
    acquire('j', 'h', { record: 'job' }),
    acquire('j', 'h', { record: 'job', expectEveryMs: 1_000 }),
    { ...renew('held', token), record: 'leader' },
    { ...renew('held', token), runs: 1 },
    failing('held', token),
  ] as ClientCommand[]
  for (const command of droppable) t.equal((await member.call(command)).code, ERRORS.INVALID_ARGUMENT.wire)
  const essential: ClientCommand[] = [
    acquire('j', 'h', { record: 'job', attempts: 2 }),
    hang('held', token),
    { op: OP.jobDelete, principal: 'h', name: 'j' },
  ]
  for (const command of essential) t.equal((await member.call(command)).code, ERRORS.UPGRADE_PENDING.wire)
  t.equal((await member.call(release('held', token))).code, OK)
  const events = await assertSameHistory(t, cluster)
  t.strictSame([events.map(({ type }) => type), member.machine.outcomeRecordCount], [['granted', 'released'], 0])
})

t.test('a format that is held at 7 logs neither a daemon nor a retry delay, and keeps no runs', async (t) => {
  const cluster = await startCluster(3, 1, { holdFormat: RUNS_FORMAT - 1 })
  const [member] = cluster.followers
  const token = tokenOf(await member.call(acquire('held', 'h', { record: 'job' })))
  const daemon = { record: 'job', daemon: true }
  for (const command of [acquire('j', 'h', daemon), { ...renew('held', token), ...daemon } as ClientCommand])
    t.equal((await member.call(command)).code, ERRORS.INVALID_ARGUMENT.wire)
  const delayed = acquire('j', 'h', { record: 'job', attempts: 2, retryDelayMs: 1 })
  t.equal((await member.call(delayed)).code, ERRORS.UPGRADE_PENDING.wire)
  t.strictSame([member.machine.outcomeRecordCount, member.machine.runs('held')], [1, []])
})
