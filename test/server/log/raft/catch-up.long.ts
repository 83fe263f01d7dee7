/** A member that is far behind catches up in time slices, so it stays responsive and leaves CPU for others. */
import { LOG_LIMITS } from '@leasehold/server/log'
import { CHANNEL } from '@leasehold/server/ports'
import type { ReplicaOptions } from '@leasehold/server/replica'
import t from '#tap'
import type { MemoryMember } from '../../../support/memory-member.js'
import { type Cluster, startCluster } from '../../replica/support/cluster.js'
import { acquire, assertSameHistory } from '../../replica/support/commands.js'

const { applyBytes, catchUpEntries, catchUpPauseMsMax, snapshotPauseMsMax, snapshotStallMsMax } = LOG_LIMITS
const BATCH_SIZE = 20

/** Three members, one of which is partitioned while the others commit `batches` large batches. */
async function clusterWithLaggard(batches: number, options: Partial<ReplicaOptions> = {}) {
  const cluster = await startCluster(3, 1, options)
  const [laggard, other] = cluster.followers
  const { leader } = cluster
  for (const one of [leader, other]) cluster.network.cut(laggard.peer, one.peer)
  for (let batch = 0; batch < batches; batch++) {
    const name = (i: number) => `${batch}/${i}/`.padEnd(200, 'x')
    const submitted = Array.from({ length: BATCH_SIZE }, (_, i) => leader.submit(acquire(name(i))))
    await cluster.until(submitted.at(-1)!.last)
  }
  await cluster.advance(400)
  return { cluster, laggard }
}

async function waitForCatchUp(cluster: Cluster, { replica }: MemoryMember): Promise<void> {
  const { commitIndex } = cluster.leader.replica.status
  while (replica.status.appliedIndex < commitIndex) await cluster.advance(20)
}

/** Patches the member's clock so that `work(ms)` advances it. */
function busyClock({ clock }: MemoryMember) {
  const real = clock.monotonicMs.bind(clock)
  let workedMs = 0
  clock.monotonicMs = () => real() + workedMs
  const work = (ms: number) => {
    workedMs += ms
  }
  return { real, work }
}

interface Slice {
  readonly atMs: number
  bytes: number
  entries: number
}

/** Records what the member applies in each time slice. Each entry takes 1 ms. */
function recordSlices(member: MemoryMember): Slice[] {
  const slices: Slice[] = []
  const { real, work } = busyClock(member)
  const { machine } = member
  const apply = machine.apply.bind(machine)
  let slice: Slice | null = null
  machine.apply = (entry) => {
    if (slice === null) {
      slice = { atMs: real(), bytes: 0, entries: 0 }
      slices.push(slice)
      queueMicrotask(() => (slice = null))
    }
    slice.bytes += (entry as unknown as { bytes: number }).bytes
    slice.entries++
    work(1)
    return apply(entry)
  }
  return slices
}

t.test('missed entries are applied in time slices, with a pause after each', async (t) => {
  const batches = 2 * catchUpEntries
  const { cluster, laggard } = await clusterWithLaggard(batches)
  const slices = recordSlices(laggard)
  cluster.network.heal()
  await waitForCatchUp(cluster, laggard)
  let left = batches
  let pauses = 0
  for (const [i, { atMs, entries, bytes }] of slices.entries()) {
    left -= entries
    // A member that has almost caught up no longer pauses.
    if (left < catchUpEntries) break
    if (entries === 1) continue
    t.ok(bytes <= applyBytes, `${bytes} bytes`)
    const pauseMs = slices[i + 1]!.atMs - atMs
    t.ok(pauseMs >= Math.min(entries, catchUpPauseMsMax), `${pauseMs} ms after ${entries} entries`)
    pauses++
  }
  t.ok(pauses >= 3)
  await assertSameHistory(t, cluster)
  await cluster.close()
})

/** Records the snapshot chunks that the member processes. Chunk i takes `durationsMs[i]`, or 1 ms by default. */
function recordChunks(member: MemoryMember, durationsMs: readonly number[]) {
  const { real, work } = busyClock(member)
  const { store } = member
  const receive = store.receiveSnapshot.bind(store)
  const chunks: { atMs: number; tookMs: number }[] = []
  store.receiveSnapshot = () => {
    const incoming = receive()
    const add = incoming.add.bind(incoming)
    incoming.add = async (chunk) => {
      const tookMs = durationsMs[chunks.length] ?? 1
      chunks.push({ atMs: real(), tookMs })
      work(tookMs)
      await add(chunk)
    }
    return incoming
  }
  return chunks
}

t.test('a snapshot receiver pauses after each chunk for twice as long as it worked', async (t) => {
  const { cluster, laggard } = await clusterWithLaggard(80, { tailEntries: 8 })
  const durationsMs = [4, 4, 500]
  const chunks = recordChunks(laggard, durationsMs)
  cluster.network.heal()
  await waitForCatchUp(cluster, laggard)
  t.ok(chunks.length > durationsMs.length + 1, `${chunks.length} chunks`)
  for (const [i, { atMs, tookMs }] of chunks.slice(0, -1).entries()) {
    const pauseMs = chunks[i + 1]!.atMs - atMs
    t.ok(pauseMs >= Math.min(2 * tookMs, snapshotPauseMsMax), `${pauseMs} ms after ${tookMs}`)
    t.ok(pauseMs < 2 * snapshotPauseMsMax)
  }
  await assertSameHistory(t, cluster)
  await cluster.close()
})

t.test('a delayed snapshot chunk from a former leader does not stall the transfer', async (t) => {
  const { cluster, laggard } = await clusterWithLaggard(80, { tailEntries: 8 })
  const formerLeader = cluster.followers.find((one) => one !== laggard)!
  recordChunks(laggard, [4, 4, 4])
  let replayed = false
  cluster.network.swallow = ({ from, to, channel, bytes }) => {
    if (to !== laggard.peer || channel !== CHANNEL.bulk || replayed) return false
    replayed = true
    // Replay the first chunk as if from another member, just after the leader's copy.
    laggard.clock.after(1, () => cluster.network.deliver({ from: formerLeader.peer, to, channel, bytes }))
    t.equal(from, cluster.leader.peer)
    return false
  }
  cluster.network.heal()
  const healedMs = laggard.clock.monotonicMs()
  await waitForCatchUp(cluster, laggard)
  const tookMs = laggard.clock.monotonicMs() - healedMs
  t.ok(replayed)
  t.ok(tookMs < snapshotStallMsMax / 4, `${tookMs} ms`)
  await assertSameHistory(t, cluster)
  await cluster.close()
})
