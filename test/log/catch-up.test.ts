/** A member that is far behind catches up in time slices, so it stays responsive and leaves CPU for others. */
import { LOG_LIMITS } from '@leasehold/server/log'
import { CHANNEL } from '@leasehold/server/ports'
import type { ReplicaOptions } from '@leasehold/server/replica'
import t from 'tap'
import { Cluster, type Member } from '../replica/support/cluster.js'
import { acquire, assertSameHistory } from '../replica/support/commands.js'

const { applyBytes, behindEntries, breathMsMax, snapshotRestMsMax, snapshotStallMsMax } = LOG_LIMITS
const TOGETHER = 20

/** Three members, one of which is partitioned while the others commit `batches` large batches. */
async function missed(batches: number, options: Partial<ReplicaOptions> = {}) {
  const cluster = await Cluster.of(3, 1, options)
  const [behind, other] = cluster.followers as [Member, Member]
  const { leader } = cluster
  for (const one of [leader, other]) cluster.network.cut(behind.peer, one.peer)
  for (let batch = 0; batch < batches; batch++) {
    const name = (i: number) => `${batch}/${i}/`.padEnd(200, 'x')
    const asked = Array.from({ length: TOGETHER }, (_, i) => leader.submit(acquire(name(i))))
    await cluster.until(asked.at(-1)!.last)
  }
  await cluster.run(400)
  return { cluster, behind }
}

async function upToDate(cluster: Cluster, { replica }: Member): Promise<void> {
  const { commitIndex } = cluster.leader.replica.status
  while (replica.status.appliedIndex < commitIndex) await cluster.run(20)
}

/** Patches the member's clock so that `work(ms)` advances it. */
function busyClock({ clock }: Member) {
  const real = clock.monotonicMs.bind(clock)
  let workedMs = 0
  clock.monotonicMs = () => real() + workedMs
  const work = (ms: number) => {
    workedMs += ms
  }
  return { real, work }
}

interface Share {
  readonly atMs: number
  bytes: number
  entries: number
}

/** Records what the member applies in each time slice. Each entry takes 1 ms. */
function sharesOf(member: Member): Share[] {
  const shares: Share[] = []
  const { real, work } = busyClock(member)
  const { machine } = member
  const apply = machine.apply.bind(machine)
  let share: Share | null = null
  machine.apply = (entry) => {
    if (share === null) {
      share = { atMs: real(), bytes: 0, entries: 0 }
      shares.push(share)
      queueMicrotask(() => (share = null))
    }
    share.bytes += (entry as unknown as { bytes: number }).bytes
    share.entries++
    work(1)
    return apply(entry)
  }
  return shares
}

t.test('missed entries are applied in time slices, with a pause after each', async (t) => {
  const batches = 2 * behindEntries
  const { cluster, behind } = await missed(batches)
  const shares = sharesOf(behind)
  cluster.network.heal()
  await upToDate(cluster, behind)
  let left = batches
  let rests = 0
  for (const [i, { atMs, entries, bytes }] of shares.entries()) {
    left -= entries
    // A member that has almost caught up no longer pauses.
    if (left < behindEntries) break
    if (entries === 1) continue
    t.ok(bytes <= applyBytes, `${bytes} bytes`)
    const restMs = shares[i + 1]!.atMs - atMs
    t.ok(restMs >= Math.min(entries, breathMsMax), `${restMs} ms after ${entries} entries`)
    rests++
  }
  t.ok(rests >= 3)
  await assertSameHistory(t, cluster)
  await cluster.close()
})

/** Records the snapshot chunks that the member processes. Chunk i takes `durationsMs[i]`, or 1 ms by default. */
function piecesOf(member: Member, took: readonly number[]) {
  const { real, work } = busyClock(member)
  const { store } = member
  const receive = store.receiveSnapshot.bind(store)
  const taken: { atMs: number; tookMs: number }[] = []
  store.receiveSnapshot = () => {
    const incoming = receive()
    const add = incoming.add.bind(incoming)
    incoming.add = async (chunk) => {
      const tookMs = took[taken.length] ?? 1
      taken.push({ atMs: real(), tookMs })
      work(tookMs)
      await add(chunk)
    }
    return incoming
  }
  return taken
}

t.test('a snapshot receiver pauses after each chunk for twice as long as it worked', async (t) => {
  const { cluster, behind } = await missed(80, { tailEntries: 8 })
  const took = [4, 4, 500]
  const taken = piecesOf(behind, took)
  cluster.network.heal()
  await upToDate(cluster, behind)
  t.ok(taken.length > took.length + 1, `${taken.length} chunks`)
  for (const [i, { atMs, tookMs }] of taken.slice(0, -1).entries()) {
    const restMs = taken[i + 1]!.atMs - atMs
    t.ok(restMs >= Math.min(2 * tookMs, snapshotRestMsMax), `${restMs} ms after ${tookMs}`)
    t.ok(restMs < 2 * snapshotRestMsMax)
  }
  await assertSameHistory(t, cluster)
  await cluster.close()
})

t.test('a delayed snapshot chunk from a former leader does not stall the transfer', async (t) => {
  const { cluster, behind } = await missed(80, { tailEntries: 8 })
  const late = cluster.followers.find((one) => one !== behind)!
  piecesOf(behind, [4, 4, 4])
  let came = false
  cluster.network.swallow = ({ from, to, channel, bytes }) => {
    if (to !== behind.peer || channel !== CHANNEL.bulk || came) return false
    came = true
    // Replay the first chunk as if from another member, just after the leader's copy.
    behind.clock.after(1, () => cluster.network.deliver({ from: late.peer, to, channel, bytes }))
    t.equal(from, cluster.leader.peer)
    return false
  }
  cluster.network.heal()
  const healedMs = behind.clock.monotonicMs()
  await upToDate(cluster, behind)
  const tookMs = behind.clock.monotonicMs() - healedMs
  t.ok(came)
  t.ok(tookMs < snapshotStallMsMax / 4, `${tookMs} ms`)
  await assertSameHistory(t, cluster)
  await cluster.close()
})
