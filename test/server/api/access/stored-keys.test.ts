/** The copy of fetched issuer keys in the replicated state. */
import type { ServerResponse } from 'node:http'
import { LIMITS } from '@leasehold/protocol'
import { type IssuerOptions, KeySetSync } from '#server/api/access/index.js'
import { Issuers } from '#server/api/access/issuers.js'
import { ACCESS_LIMITS } from '#server/api/access/limits.js'
import { realClock } from '#server/member/clock.js'
import t, { type Test } from '#tap'
import { startServing } from '../../../support/memory-cluster.js'
import type { MemoryMember } from '../../../support/memory-member.js'
import { RecordingTelemetry } from '../../../support/real.js'
import { MockIssuer, signingKey } from './mock-issuer.js'

const { keySetSyncMs, issuerRefetchMs, unusedKeySetMs } = ACCESS_LIMITS
const OUTAGE = (response: ServerResponse) => response.writeHead(503).end()

/** A member's keys. It syncs in simulated time, and fetches only at its start and when told to. */
async function attach(t: Test, member: MemoryMember, options: IssuerOptions) {
  let onTimer = (): void => {}
  const every = (_periodMs: number, task: () => void) => {
    onTimer = task
    return () => {}
  }
  const issuers = await Issuers.start(
    [options],
    { ...realClock, monotonicMs: () => 0, every },
    new RecordingTelemetry(),
  )
  const keySet = issuers.keySets[0]!
  await issuers.refresh()
  const sync = new KeySetSync([keySet], { replica: member.replica, clock: member.clock })
  t.teardown(() => issuers.close())
  return {
    kids: () => keySet.keys.map(({ kid }) => kid),
    fetch: () => issuers.refresh(),
    /** Runs the periodic refresh, if one is due early. */
    async tick(): Promise<void> {
      const before = keySet.refreshes
      onTimer()
      if (keySet.refreshes > before) await issuers.refresh()
    },
    close: sync.close,
  }
}

async function start(t: Test) {
  const [mock, cluster] = [await MockIssuer.start(t), await startServing(t)]
  const rows = () => cluster.leader.replica.state.issuerKeySets
  /** Lets the members sync, and returns the key ids of each stored set. */
  const stored = async (): Promise<string[][]> => {
    await cluster.advance(3 * keySetSyncMs)
    return rows().map(({ keys }) =>
      JSON.parse(keys)
        .map(({ kid }: { kid: string }) => kid)
        .sort(),
    )
  }
  const [a, b] = cluster.followers
  return { mock, cluster, rows, stored, a, b }
}

t.test('only a change is written, only public keys, and never an older fetch over a newer one', async (t) => {
  const { mock, cluster, rows, stored, a, b } = await start(t)
  mock.keys.push(signingKey('second'))
  const options = mock.options({ keys: `${mock.origin}/keys?secret=hunter2` })
  mock.respond = (response) => response.end(mock.keySet.replace('{', `{"served":${mock.requests.length},`))
  const [stale, fresh] = [await attach(t, cluster.leader, options), await attach(t, a, options)]
  t.strictSame(await stored(), [['first', 'second']])
  const [before] = rows()
  t.notMatch(JSON.stringify(before), /hunter2|served/)
  mock.keys.reverse()
  await fresh.fetch()
  await stored()
  t.equal(rows()[0]!.version, before!.version)

  // A partitioned member fetches a key before its withdrawal, and can write only afterward.
  b.isolate()
  mock.keys = [signingKey('withdrawn')]
  const late = await attach(t, b, options)
  mock.keys = [signingKey('third')]
  await fresh.fetch()
  t.strictSame(await stored(), [['third']])
  cluster.network.heal()
  mock.respond = OUTAGE
  for (const one of [stale, late]) await one.fetch()
  await stored()
  t.strictSame(await stored(), [['third']])
  t.strictSame(fresh.kids(), ['third'])
})

t.test('a member that starts in an outage follows the stored set, never the copy on its disk', async (t) => {
  const { mock, cluster, stored, a, b } = await start(t)
  const writer = await attach(t, b, mock.options())
  t.strictSame(await stored(), [['first']])
  await a.stop()
  mock.keys = [signingKey('second')]
  await writer.fetch()
  t.strictSame(await stored(), [['second']])

  mock.respond = OUTAGE
  a.isolate()
  await a.start()
  const restarted = await attach(t, a, mock.options())
  const mistyped = await attach(t, a, mock.options({ keys: `${mock.origin}/kyes` }))
  const otherIssuer = await attach(t, a, mock.options({ issuer: 'another' }))
  await stored()
  t.strictSame([a.replica.state.issuerKeySets[0]!.keys.includes('"first"'), restarted.kids()], [true, []])
  cluster.network.heal()
  await stored()
  t.strictSame([restarted.kids(), mistyped.kids(), otherIssuer.kids()], [['second'], [], []])

  mock.respond = null
  mock.keys = [signingKey('third')]
  await writer.fetch()
  await stored()
  t.strictSame(restarted.kids(), ['third'])

  // Once it has fetched keys itself, the stored ones may be older.
  mock.keys = [signingKey('fourth')]
  await restarted.fetch()
  mock.respond = OUTAGE
  await restarted.fetch()
  t.strictSame([await stored(), restarted.kids()], [[['fourth']], ['fourth']])
})

t.test('a new member that finds other keys fetches again, and a set that is too large deletes the old', async (t) => {
  const { mock, stored, a, b } = await start(t)
  await attach(t, a, mock.options())
  await stored()
  mock.keys = [signingKey('second')]
  const joined = await attach(t, b, mock.options())
  t.strictSame([await stored(), joined.kids()], [[['first']], ['second']])
  await joined.tick()
  t.strictSame(await stored(), [['second']])
  mock.keys = [signingKey('é'.repeat(LIMITS.storedKeySetBytesMax / 2))]
  await joined.fetch()
  t.strictSame(await stored(), [])
  t.strictSame(await stored(), [], 'the other member does not write its older keys')
})

t.test('the leader deletes a set that it has not used for an hour, unless it lacks keys itself', async (t) => {
  const { mock, cluster, stored, a } = await start(t)
  const former = await attach(t, a, mock.options())
  await stored()
  former.close()
  let [nowMs, sync] = [0, (): void => {}]
  const every = (_periodMs: number, task: () => void) => {
    sync = task
    return () => {}
  }
  const run = async (member: MemoryMember, keySets: Issuers['keySets'], ...timesMs: number[]) => {
    new KeySetSync(keySets, { replica: member.replica, clock: { ...realClock, every, monotonicMs: () => nowMs } })
    for (nowMs of timesMs) sync()
    return stored()
  }
  mock.respond = OUTAGE
  const mistyped = await Issuers.start(
    [mock.options({ keys: `${mock.origin}/kyes` })],
    realClock,
    new RecordingTelemetry(),
  )
  mistyped.close()
  t.strictSame(await run(cluster.leader, mistyped.keySets, 0, unusedKeySetMs), [['first']])
  t.strictSame(await run(a, [], 0, unusedKeySetMs), [['first']])
  t.strictSame(await run(cluster.leader, [], 0, unusedKeySetMs - issuerRefetchMs), [['first']])
  t.strictSame(await run(cluster.leader, [], 0, unusedKeySetMs), [])
})
