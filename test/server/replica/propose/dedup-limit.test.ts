/** The cluster-wide limit on idempotency records, which each member enforces on submission. */
import { ERRORS, LIMITS, OK, OP } from '@leasehold/protocol'
import t from '#tap'
import { startStandalone } from '../../../support/memory-cluster.js'
import { tokenOf } from '../../../support/replies.js'
import { acquire, release, renew } from '../support/commands.js'

const FULL = ERRORS.LIMIT_REACHED.wire

t.test('at the limit on idempotency records, only commands that add none are accepted', async (t) => {
  const member = await startStandalone({ dedupRecordsMax: 4 })
  const take = (holder: string, key: number, lowest: number) =>
    member.call(acquire(`${holder}/${key}`, holder, { request: { scope: 's:1', key, lowest, knownMs: 0 } }))
  const cancel = (key: number) => member.call({ op: OP.cancelWait, principal: 'h', scope: 's:1', key })
  const token = tokenOf(await take('h', 1, 1))
  await take('h', 2, 1)
  await take('h', 3, 1)
  t.match(await take('new', 1, 1), { code: FULL, fields: [/limit on idempotency records/, Number] })
  t.equal((await take('h', 4, 1)).code, FULL)
  t.equal((await cancel(9)).code, FULL, 'canceling an unknown request would add a record too')
  t.equal(tokenOf(await take('h', 1, 1)), token, 'a retry gets its original outcome')
  t.equal((await cancel(2)).code, OK)
  for (const command of [renew('h/1', token), release('h/1', token), acquire('without/token')])
    t.equal((await member.call(command)).code, OK)
  t.equal(member.replica.state.recordCount, 4)
  t.equal((await take('h', 4, 4)).code, OK, 'a session that has received all its replies can continue')
  t.equal((await take('new', 1, 1)).code, OK, 'that freed its old records')
})

t.test('records expire even if no lease is held and nothing else is written', async (t) => {
  const member = await startStandalone({ dedupRecordsMax: 1 })
  member.submit({ op: OP.cancelWait, principal: 'h', scope: 's:1', key: 1 })
  await member.cluster.time.settle()
  t.equal(member.replica.state.recordCount, 1)
  await member.cluster.time.advance(LIMITS.retentionMs + 5_000)
  t.equal(member.replica.state.recordCount, 0)
})
