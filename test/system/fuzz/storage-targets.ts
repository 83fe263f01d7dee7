/** The decoders of backups and snapshots, and of the rows and events in them. */

import * as protocol from '@leasehold/protocol'
import { pack } from '@leasehold/protocol'
import { Machine } from '@leasehold/server/machine'
import {
  backupBytes,
  bootstrapDirectory,
  MemoryDisk,
  openStore,
  restoreBackup,
  StorageError,
  verifyBackup,
} from '@leasehold/server/storage'
import { CorruptionError } from '#server/storage/errors.js'
import { Writer } from '#server/storage/format/bytes.js'
import { FIRST_LIVE, tablePrefix } from '#server/storage/format/key-layout.js'
import { HashChain } from '#server/storage/history/hash-chain.js'
import { readSegment, writeSegment } from '#server/storage/history/segments.js'
import { CHUNK, CHUNK_BYTES_MAX, ChunkReader, ChunkWriter } from '#server/storage/snapshot/chunks.js'
import { StateTables } from '#server/storage/state/tables.js'
import { BATCH, type Target, type Targets, u32 } from './targets.js'

const identity = { clusterId: 'c', memberId: 'n1', directoryId: 'd1' }
const disk = new MemoryDisk()
const machine = new Machine()
await bootstrapDirectory(disk, identity)
const store = await openStore(disk, { tables: machine.tables, memberId: 'n1', fatal: () => process.abort() })
const stamp = {
  timeMs: protocol.clusterMs(10),
  wallMs: protocol.wallMs(10),
  member: 'n1',
  incarnation: protocol.incarnation(0),
  batch: 0,
}
const entry = {
  term: protocol.term(1),
  index: protocol.logIndex(1),
  ...stamp,
  commands: protocol.decodeCommands(BATCH),
}
const { events } = machine.apply(entry)
store.stageHardState({ term: entry.term, votedFor: null })
store.stageEntries([entry])
await new Promise<void>((resolve) => store.flush(resolve))
store.stageEvents(events)
store.stageCheckpoint(entry.index, entry.timeMs)
await new Promise<void>((resolve) => store.flush(resolve))
const parts: Uint8Array[] = []
for await (const part of backupBytes(await store.snapshot())) parts.push(Uint8Array.from(part))
const chunks = new ChunkReader()
const [head, rows] = [chunks.open(parts[2]!).payload, chunks.open(parts[4]!).payload]

/** A backup with valid checksums around the given header and rows. The rows are split across two chunks. */
const buildBackup = (headBytes: Uint8Array, rowBytes: Uint8Array): Buffer => {
  const writer = new ChunkWriter()
  const cut = rowBytes.length >> 1
  const all = [
    writer.seal(CHUNK.head, headBytes),
    writer.seal(CHUNK.rows, rowBytes.subarray(0, cut)),
    writer.seal(CHUNK.rows, rowBytes.subarray(cut)),
    writer.end({ rows: machine.tables.reduce((sum, table) => sum + table.size, 1), bytes: rowBytes.length }),
  ]
  return Buffer.concat([parts[0]!, ...all.flatMap((chunk) => [u32(chunk.length), chunk])])
}
const newCluster = { identity, wallMs: 10, machine: () => new Machine(), peerAddress: 'host-1:7421' }
const restoreTarget = {
  bytesMax: CHUNK_BYTES_MAX - 64,
  rejections: [StorageError],
  decode: async (input: Uint8Array) => {
    const [verified, restored] = await Promise.allSettled([
      verifyBackup(once(input), newCluster),
      restoreBackup(new MemoryDisk(), once(input), newCluster),
    ])
    if (verified.status !== restored.status) throw new Error(`verify ${verified.status}, restore ${restored.status}`)
    if (verified.status === 'rejected' && !(verified.reason instanceof StorageError)) throw verified.reason
    if (restored.status === 'rejected') throw restored.reason
  },
}
const rowTargets = machine.tables.flatMap((table): [string, Target][] => {
  const [first] = table.rows()
  if (first === undefined) return []
  const key = Buffer.concat([tablePrefix(FIRST_LIVE, table.name), Buffer.from(first[0])])
  const tables = new StateTables(new Machine().tables, FIRST_LIVE)
  const decode = (input: Uint8Array): void => tables.loadOne(key, Buffer.concat([u32(0), input]), 1)
  return [
    [
      `row of ${table.name}`,
      { samples: [pack(table.encode(first[1]))], bytesMax: 65_536, rejections: [StorageError], decode },
    ],
  ]
})

export const TARGETS: Targets = {
  backup: { ...restoreTarget, samples: [Buffer.concat(parts)] },
  'snapshot head': { ...restoreTarget, samples: [head], wrap: (input) => buildBackup(input, rows) },
  'snapshot rows': { ...restoreTarget, samples: [rows], wrap: (input) => buildBackup(head, input) },
  'history event': {
    samples: [protocol.eventBytes(events[0]!)],
    bytesMax: 1_048_576,
    rejections: [CorruptionError],
    decode: readSegment,
    wrap: (input) => {
      const [writer, previous] = [new Writer(256), '00'.repeat(32)]
      const hashes = { previous, hash: new HashChain(previous).add(input) }
      writeSegment(
        writer,
        { count: 1, first: 1, last: 1, firstMs: 10, lastMs: 10, ...hashes },
        Buffer.concat([u32(input.length), input]),
        [],
      )
      return writer.view(0)
    },
  },
  ...Object.fromEntries(rowTargets),
}

async function* once(bytes: Uint8Array): AsyncGenerator<Uint8Array> {
  yield bytes
}
