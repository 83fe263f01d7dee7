/**
 * The superblock is one row, rewritten in every batch, that describes the directory as of that batch. Opening verifies
 * everything else against it. It also holds Raft's hard state, which is therefore as recent as the last batch.
 */

import { HASH_BYTES, NO_HASH } from '../history/hash-chain.js'
import { Reader, type Writer } from './bytes.js'
import { FORMAT } from './files.js'
import { endRecord, readVersion, writeVersion } from './record-version.js'

export interface Superblock {
  /** Sequence number of the batch, starting at 1. */
  flush: number
  term: number
  votedFor: string | null
  log: {
    first: number
    /** Term of the entry before `first`, or 0 if there never was one. */
    baseTerm: number
    /** Equals `first - 1` if the log is empty. */
    last: number
    lastTerm: number
    lastTimeMs: number
    lastHash: Uint8Array
  }
  /** The log position that the state rows reflect. */
  checkpoint: {
    index: number
    term: number
    timeMs: number
    rows: number
    digestLow: number
    digestHigh: number
    /** End of the history at the checkpoint. Replay continues from here and must reproduce the stored events. */
    historySeq: number
    historyHash: Uint8Array
  }
  history: {
    first: number
    last: number
    lastHash: Uint8Array
    /** The first event that no index block covers yet. */
    openFirst: number
  }
}

export function emptySuperblock(): Superblock {
  return {
    flush: 0,
    term: 0,
    votedFor: null,
    log: { first: 1, baseTerm: 0, last: 0, lastTerm: 0, lastTimeMs: 0, lastHash: NO_HASH },
    checkpoint: {
      index: 0,
      term: 0,
      timeMs: 0,
      rows: 0,
      digestLow: 0,
      digestHigh: 0,
      historySeq: 0,
      historyHash: NO_HASH,
    },
    history: { first: 1, last: 0, lastHash: NO_HASH, openFirst: 1 },
  }
}

export function writeSuperblock(writer: Writer, superblock: Superblock): void {
  const { log, checkpoint, history } = superblock
  writeVersion(writer, FORMAT)
  writer.u64(superblock.flush)
  writer.u64(superblock.term)
  writer.u8(superblock.votedFor === null ? 0 : 1)
  writer.text(superblock.votedFor ?? '')
  writer.u64(log.first)
  writer.u64(log.baseTerm)
  writer.u64(log.last)
  writer.u64(log.lastTerm)
  writer.u64(log.lastTimeMs)
  writer.bytes(log.lastHash)
  writer.u64(checkpoint.index)
  writer.u64(checkpoint.term)
  writer.u64(checkpoint.timeMs)
  writer.u64(checkpoint.rows)
  writer.u32(checkpoint.digestLow)
  writer.u32(checkpoint.digestHigh)
  writer.u64(checkpoint.historySeq)
  writer.bytes(checkpoint.historyHash)
  writer.u64(history.first)
  writer.u64(history.last)
  writer.bytes(history.lastHash)
  writer.u64(history.openFirst)
}

/** Decodes a verified row. Throws a CorruptionError or a StorageError (NEWER_VERSION, OLDER_VERSION). */
export function readSuperblock(payload: Uint8Array): Superblock {
  const reader = new Reader(payload)
  const version = readVersion(reader, FORMAT, 'The data directory')
  const flush = reader.u64()
  const term = reader.u64()
  const voted = reader.u8() === 1
  const vote = reader.text()
  const superblock: Superblock = {
    flush,
    term,
    votedFor: voted ? vote : null,
    log: {
      first: reader.u64(),
      baseTerm: reader.u64(),
      last: reader.u64(),
      lastTerm: reader.u64(),
      lastTimeMs: reader.u64(),
      lastHash: reader.bytes(HASH_BYTES),
    },
    checkpoint: {
      index: reader.u64(),
      term: reader.u64(),
      timeMs: reader.u64(),
      rows: reader.u64(),
      digestLow: reader.u32(),
      digestHigh: reader.u32(),
      historySeq: reader.u64(),
      historyHash: reader.bytes(HASH_BYTES),
    },
    history: {
      first: reader.u64(),
      last: reader.u64(),
      lastHash: reader.bytes(HASH_BYTES),
      openFirst: reader.u64(),
    },
  }
  endRecord(reader, version, FORMAT)
  return superblock
}
