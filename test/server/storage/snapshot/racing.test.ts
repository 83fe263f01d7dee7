/**
 * A member receives a snapshot while it votes and appends, on a disk with seeded delays, and crashes at a random point.
 * No acknowledged vote may be lost, and the state must be the old one or the new one.
 */
import { setImmediate as turn } from 'node:timers/promises'
import { logIndex } from '@leasehold/protocol'
import { MemoryDisk } from '@leasehold/server/storage'
import t from '#tap'
import { scaled } from '../../../support/effort.js'
import { seededDraw } from '../../../support/random.js'
import { Peer, readChunks, same, sourcePeer } from '../support/copies.js'
import { entryOf, PlainTable } from '../support/fixtures.js'

const SEEDS = scaled(40, 12)

async function createSnapshot() {
  const from = await sourcePeer(new MemoryDisk())
  for (let row = 0; row < 800; row += 1) from.table.set(`many-${row}`, `${row}`)
  await from.append(81, 82, 2, true)
  const [chunks, rows, events] = [await readChunks(from.store), from.table.content(), (await from.readAll()).events]
  await from.store.close()
  return { chunks, rows, events }
}

/** Flushes votes in increasing terms, sometimes with an entry. Records the last acknowledged term in `acked`. */
async function keepVoting(
  peer: Peer,
  random: () => number,
  stopped: () => boolean,
  acked: { term: number },
): Promise<void> {
  for (let of = 10; !stopped(); of += 1) {
    if (peer.store.flushing) {
      await turn()
      continue
    }
    peer.store.stageHardState({ term: of as never, votedFor: `n${of % 3}` })
    if (random() < 0.3) {
      const { lastIndex } = peer.store.recovered
      // Repeatedly overwrite the first entry after the recovered log or the snapshot.
      peer.store.stageEntries([entryOf(lastIndex + 1, { term: of })])
    }
    const flushed = await Promise.race([
      new Promise<boolean>((resolve) => peer.store.flush(() => resolve(true))),
      (async () => {
        while (!stopped()) await turn()
        return false
      })(),
    ])
    if (flushed) acked.term = of
  }
}

t.test('votes acknowledged while a snapshot is received survive a crash at any point', async (t) => {
  const { chunks, rows, events } = await createSnapshot()
  const counts = { old: 0, fresh: 0, installed: 0 }
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    const random = seededDraw(seed)
    const disk = new MemoryDisk()
    const peer = await Peer.create(disk, 'n2')
    await peer.vote(1, 'n2')
    await peer.append(1, 10, 1, true)
    await peer.vote(3, 'n1')
    await peer.store.close()
    await peer.open()
    const old = await peer.readAll()
    disk.before = async () => {
      for (let left = Math.floor(random() * 4); left > 0; left -= 1) await turn()
    }
    let crashed = false
    let installed = false
    const acked = { term: 3 }
    const votes = keepVoting(peer, random, () => crashed, acked)
    const receiving = (async () => {
      const incoming = peer.store.receiveSnapshot()
      for (const chunk of chunks) await incoming.add(chunk)
      await incoming.install([new PlainTable('rows')])
      installed = true
    })().catch(() => {})
    for (let turns = Math.floor(random() * 24); turns > 0; turns -= 1) await turn()
    crashed = true
    disk.crash({ applied: () => random() < 0.5, kept: () => random() < 0.5 })
    disk.before = () => {}
    await Promise.all([votes, receiving, peer.store.close()])
    const again = new Peer(disk, 'n2')
    await again.open()
    const { recovered } = again.store
    t.ok(recovered.hardState.term >= acked.term, `seed ${seed}: the vote of term ${acked.term} survives`)
    const found = await again.readAll()
    const fresh = recovered.checkpointIndex === logIndex(82)
    if (fresh) {
      t.ok(same([found.rows, found.events], [rows, events]), `seed ${seed}: the new state is complete`)
      counts.fresh += 1
    } else {
      t.ok(same([found.rows, found.events], [old.rows, old.events]), `seed ${seed}: the old state is complete`)
      counts.old += 1
    }
    if (installed) t.ok(fresh, `seed ${seed}: an installed snapshot is durable`)
    if (installed) counts.installed += 1
    await again.store.close()
  }
  t.comment(JSON.stringify(counts))
  t.ok(Math.min(...Object.values(counts)) >= scaled(3), JSON.stringify(counts))
})
