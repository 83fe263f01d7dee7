/** A member under takes on many keys: what a restart replays, what its disk keeps, and what a snapshot carries. */
import { OK } from '@leasehold/protocol'
import { REPLICA_LIMITS } from '@leasehold/server/replica'
import { KIND } from '#server/storage/format/key-layout.js'
import t from '#tap'
import { startStandalone } from '../../support/memory-cluster.js'
import type { MemoryMember } from '../../support/memory-member.js'
import { EPOCH_MS, itemOf, setKeyed, take } from '../machine/allowances/fixture.js'
import { startCluster } from './support/cluster.js'

const QUOTA = setKeyed('q', { allowances: ['1000000/month'] })
const TAIL_ENTRIES = 8
/** docs/appendix/sizing.md states this bound. */
const REPLAYED_ENTRIES_MAX = 1_024

const itemFor = ({ machine }: MemoryMember, key: number) => itemOf(machine, 'q', `k${key}`, 1, EPOCH_MS)
const rowsOf = ({ disk }: MemoryMember, kind: number): number => disk.rows().filter(([key]) => key[1] === kind).length
const journalBlocks = ({ machine }: MemoryMember): number =>
  machine.tables.find(({ name }) => name === 'usagejournal')!.size

/** Takes from each of `keys` keys `rounds` times, `inFlight` at a time. */
async function takeAll(member: MemoryMember, keys: number, rounds: number, inFlight: number): Promise<void> {
  for (let from = 0; from < keys * rounds; from += inFlight) {
    const takes = Array.from({ length: inFlight }, (_, n) => take([itemFor(member, (from + n) % keys)]))
    const replies = await member.cluster.until(Promise.all(takes.map((one) => member.submit(one).last)))
    if (replies.some(({ code }) => code !== OK)) throw new Error('a take failed')
  }
}

/** The distinct amounts that the keys have used. */
const amountsUsed = (member: MemoryMember, keys: number): number[] => [
  ...new Set(Array.from({ length: keys }, (_, key) => member.machine.usageOf(itemFor(member, key))[0]!.used)),
]

for (const { keys, rounds, inFlight, replayedMax } of [
  // A checkpoint is due once `spreadRows` rows have changed, and joins the flush of the next entry.
  { keys: 2_048, rounds: 8, inFlight: 128, replayedMax: REPLICA_LIMITS.spreadRows / 128 + 1 },
  { keys: 100, rounds: 30, inFlight: 1, replayedMax: REPLAYED_ENTRIES_MAX + 1 },
]) {
  t.test(`after takes on ${keys} keys, a restart replays at most ${replayedMax} entries`, async (t) => {
    const member = await startStandalone({ tailEntries: TAIL_ENTRIES })
    await member.call(QUOTA)
    await takeAll(member, keys, 1, inFlight)
    await member.cluster.advance(2 * REPLICA_LIMITS.checkpointMs)
    await takeAll(member, keys, rounds - 1, inFlight)
    member.kill()
    const [entries, rows] = [rowsOf(member, KIND.entry), rowsOf(member, KIND.state)]
    await member.start()
    await member.cluster.ready()
    const { checkpointIndex, lastIndex } = member.store.recovered
    t.ok(lastIndex - checkpointIndex <= replayedMax, `${lastIndex - checkpointIndex} entries were replayed`)
    // The log is trimmed one checkpoint later.
    t.ok(entries <= 2 * replayedMax + TAIL_ENTRIES, `the disk had ${entries} of ${lastIndex} entries`)
    t.ok(journalBlocks(member) > 0 && rows <= keys + 40, `and ${rows} rows`)
    t.same(amountsUsed(member, keys), [rounds])
    await member.stop()
  })
}

t.test('a snapshot carries the usage that is only in the journal', async (t) => {
  const cluster = await startCluster(3, 1, { tailEntries: TAIL_ENTRIES })
  const { leader, followers } = cluster
  const [behind] = followers
  await leader.call(QUOTA)
  behind.kill()
  await takeAll(leader, 1_024, 4, 64)
  await behind.start()
  await cluster.ready()
  await cluster.waitFor('the member has the usage', () => amountsUsed(behind, 1_024).join() === '4')
  t.ok(behind.store.recovered.firstIndex > 32 && journalBlocks(behind) > 0, 'from a snapshot')
  await takeAll(leader, 1_024, 5, 64)
  await cluster.advance(400)
  behind.kill()
  await behind.start()
  await cluster.ready()
  t.same(amountsUsed(behind, 1_024), [9], 'and it continues that journal')
})
