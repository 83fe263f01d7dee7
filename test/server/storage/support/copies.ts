/** Fixtures for snapshot tests: a source member, a lagging member, and helpers to transfer a snapshot. */
import { isDeepStrictEqual } from 'node:util'
import { clusterMs, type HistoryEvent, logIndex, term } from '@leasehold/protocol'
import type { Disk } from '@leasehold/server/ports'
import { bootstrapDirectory, openStore, type Store } from '@leasehold/server/storage'
import { allEntries, allEvents, entryOf, eventOf, PlainTable, withSomeChanges } from './fixtures.js'

/** A member's store with one table. */
export class Peer {
  readonly disk: Disk
  readonly memberId: string
  store!: Store
  table = new PlainTable('rows')
  readonly failures: Error[] = []

  constructor(disk: Disk, memberId: string) {
    this.disk = disk
    this.memberId = memberId
  }

  static async create(disk: Disk, memberId: string, clusterId = 'cluster-1'): Promise<Peer> {
    await bootstrapDirectory(disk, { clusterId, memberId, directoryId: `directory-${memberId}` })
    const peer = new Peer(disk, memberId)
    await peer.open()
    return peer
  }

  async open(): Promise<void> {
    this.table = new PlainTable('rows')
    const fatal = (error: Error): void => void this.failures.push(error)
    this.store = await openStore(this.disk, { tables: [this.table], memberId: this.memberId, fatal })
  }

  flush(): Promise<void> {
    return new Promise((resolve) => this.store.flush(resolve))
  }

  /** Appends and applies entries `from` to `to`. Each produces two events and changes a row, deterministically. */
  async append(from: number, to: number, of: number, checkpoint: boolean): Promise<void> {
    for (let index = from; index <= to; index += 1) {
      this.store.stageEntries([entryOf(index, { term: of, salt: `${index}` })])
      this.table.set(`row-${index % 40}`, `${of}.${index}`)
      if (index % 7 === 0) this.table.delete(`row-${(index * 3) % 40}`)
      this.store.stageEvents(eventsOf(index))
      if (index % 10 === 0) await this.flush()
    }
    if (checkpoint) this.store.stageCheckpoint(logIndex(to), clusterMs(to * 10))
    await this.flush()
  }

  async vote(of: number, votedFor: string): Promise<void> {
    this.store.stageHardState({ term: term(of), votedFor })
    await this.flush()
  }

  /** Everything that can be read from the store. */
  async readAll() {
    const { recovered, history: audit } = this.store
    const { hardState, checkpointIndex, firstIndex, lastIndex, lastTimeMs, terms, identity } = recovered
    return {
      rows: this.table.content(),
      events: await allEvents(this.store, {}, 50),
      named: await allEvents(this.store, { name: 'lease/3' }, 5),
      entries: await allEntries(this.store),
      audit: { first: audit.first, last: audit.last },
      recovered: { hardState, checkpointIndex, firstIndex, lastIndex, lastTimeMs, terms, identity },
    }
  }
}

export function eventsOf(index: number): HistoryEvent[] {
  return [eventOf(index * 2 - 1), eventOf(index * 2)].map(withSomeChanges)
}

/**
 * A snapshot source with its checkpoint at entry 60 and its log at entry 80. Its history spans events 21 to 160, and
 * the checkpoint falls in the middle of a segment.
 */
export async function sourcePeer(disk: Disk, clusterId?: string): Promise<Peer> {
  const peer = await Peer.create(disk, 'n1', clusterId)
  await peer.vote(2, 'n1')
  await peer.append(1, 55, 2, false)
  for (let index = 56; index <= 65; index += 1) {
    peer.store.stageEntries([entryOf(index, { term: 2, salt: `${index}` })])
    peer.store.stageEvents(eventsOf(index))
    if (index !== 60) continue
    peer.table.set('at-sixty', 'as of entry 60')
    peer.store.stageCheckpoint(logIndex(60), clusterMs(600))
  }
  await peer.flush()
  peer.store.stageTrimHistory(20 as never)
  await peer.append(66, 80, 2, false)
  return peer
}

/** A lagging member whose state, log and history end at entry 10. */
export async function laggingPeer(disk: Disk): Promise<Peer> {
  const peer = await Peer.create(disk, 'n2')
  await peer.vote(1, 'n2')
  await peer.append(1, 10, 1, true)
  await peer.vote(3, 'n1')
  return peer
}

export async function readChunks(store: Store): Promise<Uint8Array[]> {
  const snapshot = await store.snapshot()
  const chunks: Uint8Array[] = []
  for await (const chunk of snapshot.chunks()) chunks.push(Uint8Array.from(chunk))
  return chunks
}

export async function installSnapshot(peer: Peer, chunks: readonly Uint8Array[]): Promise<void> {
  const incoming = peer.store.receiveSnapshot()
  for (const chunk of chunks) await incoming.add(chunk)
  const table = new PlainTable('rows')
  await incoming.install([table])
  peer.table = table
}

export const same = isDeepStrictEqual
