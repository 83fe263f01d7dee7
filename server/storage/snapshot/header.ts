/**
 * The snapshot header, sent in the first chunk. It carries the superblock fields that the receiver needs, and the rest
 * of the snapshot is verified against it.
 *
 *   u8 version, u8 readable from, text cluster, text member, text directory,
 *   checkpoint: u64 index, u64 term, u64 timeMs, u64 rows, u32 digest low, u32 digest high,
 *   history as of the checkpoint: u64 first, u64 last, hash of the last event
 */
import {
  type ClusterMs,
  clusterMs,
  type HistorySeq,
  historySeq,
  type LogIndex,
  logIndex,
  type Term,
  term,
} from '@leasehold/protocol'
import { CorruptionError } from '../errors.js'
import { Reader, Writer } from '../format/bytes.js'
import type { Identity } from '../format/identity.js'
import { endRecord, readVersion, writeVersion } from '../format/record-version.js'
import { emptySuperblock, type Superblock } from '../format/superblock.js'
import { HASH_BYTES, NO_HASH } from '../history/hash-chain.js'
import { SNAPSHOT_VERSION } from './chunks.js'

/** The end of the year 9999. */
export const DATE_MS_MAX = 253_402_300_799_999

export interface SnapshotHead {
  readonly clusterId: string
  /** The member that created the snapshot. */
  readonly memberId: string
  readonly directoryId: string
  /** The last entry that the state reflects. */
  readonly index: LogIndex
  readonly term: Term
  readonly timeMs: ClusterMs
  /** Number of state rows. */
  readonly rows: number
  readonly digestLow: number
  readonly digestHigh: number
  /** The first event included. The history is empty if it is greater than `historyLast`. */
  readonly historyFirst: HistorySeq
  readonly historyLast: HistorySeq
  readonly historyHash: Uint8Array
}

/** Builds the header for a snapshot of a directory's checkpoint, with at most `eventsMax` events. */
export function snapshotHead(identity: Identity, { checkpoint, history }: Superblock, eventsMax: number): SnapshotHead {
  const first = Math.max(history.first, checkpoint.historySeq + 1 - eventsMax)
  const { clusterId, memberId, directoryId } = identity
  return {
    clusterId,
    memberId,
    directoryId,
    index: logIndex(checkpoint.index),
    term: term(checkpoint.term),
    timeMs: clusterMs(checkpoint.timeMs),
    rows: checkpoint.rows,
    digestLow: checkpoint.digestLow,
    digestHigh: checkpoint.digestHigh,
    // The receiver reproduces events after the checkpoint by applying the later entries.
    historyFirst: historySeq(Math.min(first, checkpoint.historySeq + 1)),
    historyLast: historySeq(checkpoint.historySeq),
    historyHash: checkpoint.historyHash,
  }
}

/** Builds the superblock of a directory that holds only the snapshot, followed by an empty log. */
export function superblockFromHead(head: SnapshotHead): Superblock {
  const { index, term, timeMs, rows, digestLow, digestHigh } = head
  const [historySeq, historyHash] = [head.historyLast, head.historyHash]
  return {
    ...emptySuperblock(),
    term,
    log: { first: index + 1, baseTerm: term, last: index, lastTerm: term, lastTimeMs: timeMs, lastHash: NO_HASH },
    checkpoint: { index, term, timeMs, rows, digestLow, digestHigh, historySeq, historyHash },
    history: { first: head.historyFirst, last: historySeq, lastHash: historyHash, openFirst: head.historyFirst },
  }
}

export function encodeHead(head: SnapshotHead): Uint8Array {
  const writer = new Writer(1_024)
  writeVersion(writer, SNAPSHOT_VERSION)
  writer.text(head.clusterId)
  writer.text(head.memberId)
  writer.text(head.directoryId)
  writer.u64(head.index)
  writer.u64(head.term)
  writer.u64(head.timeMs)
  writer.u64(head.rows)
  writer.u32(head.digestLow)
  writer.u32(head.digestHigh)
  writer.u64(head.historyFirst)
  writer.u64(head.historyLast)
  writer.bytes(head.historyHash)
  return writer.view(0)
}

/** Throws a CorruptionError or a StorageError (NEWER_VERSION, OLDER_VERSION). */
export function decodeHead(payload: Uint8Array): SnapshotHead {
  const reader = new Reader(payload)
  const version = readVersion(reader, SNAPSHOT_VERSION, 'The snapshot')
  const head = {
    clusterId: reader.text(),
    memberId: reader.text(),
    directoryId: reader.text(),
    index: logIndex(reader.u64()),
    term: term(reader.u64()),
    timeMs: clusterMs(reader.u64()),
    rows: reader.u64(),
    digestLow: reader.u32(),
    digestHigh: reader.u32(),
    historyFirst: historySeq(reader.u64()),
    historyLast: historySeq(reader.u64()),
    historyHash: reader.bytes(HASH_BYTES),
  }
  endRecord(reader, version, SNAPSHOT_VERSION)
  return head
}

/** Encodes a backup's time. It has its own optional chunk, because older versions reject a longer header. */
export function encodeTakenAt(takenAtMs: number): Uint8Array {
  const writer = new Writer(8)
  writer.u64(takenAtMs)
  return writer.view(0)
}

/** Throws a CorruptionError. */
export function decodeTakenAt(payload: Uint8Array): number {
  const takenAtMs = new Reader(payload).u64()
  if (takenAtMs > DATE_MS_MAX) throw new CorruptionError('The backup has an invalid time.')
  return takenAtMs
}
