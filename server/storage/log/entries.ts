/**
 * On-disk format of a log entry. Each entry holds its predecessor's hash, which exposes a lost, stale or swapped entry.
 * The superblock holds the last entry's hash, which exposes a lost tail.
 *
 *   u8 version, u8 readable from, u64 index, u64 term, u64 timeMs, u64 wallMs, text member, u64 incarnation, u64 batch,
 *   32 bytes previous hash, u32 bytes, commands
 *   hash = SHA-256 of the whole record, including any fields that a later version appends
 */
import { clusterMs, decodeCommands, encodeCommands, incarnation, logIndex, term, wallMs } from '@leasehold/protocol'
import type { Entry } from '../../machine/index.js'
import { StorageError } from '../errors.js'
import { Reader, type Writer } from '../format/bytes.js'
import { endRecord, readVersion, type Version, writeVersion } from '../format/record-version.js'
import { HASH_BYTES, sha256 } from '../history/hash-chain.js'

const VERSION: Version = { version: 3, readableFrom: 3, readsFrom: 3 }

/** Writes the record. Returns its hash. */
export function writeEntry(writer: Writer, entry: Entry, previous: Uint8Array): Uint8Array {
  const from = writer.length
  writeVersion(writer, VERSION)
  writer.u64(entry.index)
  writer.u64(entry.term)
  writer.u64(entry.timeMs)
  writer.u64(entry.wallMs)
  writer.text(entry.member)
  writer.u64(entry.incarnation)
  writer.u64(entry.batch)
  writer.bytes(previous)
  const commands = entry.body ?? encodeCommands(entry.commands)
  writer.u32(commands.length)
  writer.bytes(commands)
  return sha256(writer.view(from))
}

/** An entry's record, its commands still encoded. */
export interface EntryRecord extends Omit<Entry, 'commands' | 'body'> {
  readonly previous: Uint8Array
  readonly hash: Uint8Array
  readonly commands: Uint8Array
}

/** Decodes a verified row. Throws a CorruptionError or a StorageError (NEWER_VERSION, OLDER_VERSION). */
export function readEntry(payload: Uint8Array): EntryRecord {
  const reader = new Reader(payload)
  const version = readVersion(reader, VERSION, 'A log entry')
  const record = {
    index: logIndex(reader.u64()),
    term: term(reader.u64()),
    timeMs: clusterMs(reader.u64()),
    wallMs: wallMs(reader.u64()),
    member: reader.text(),
    incarnation: incarnation(reader.u64()),
    batch: reader.u64(),
    previous: reader.bytes(HASH_BYTES),
    commands: reader.bytes(reader.u32()),
    hash: sha256(payload),
  }
  endRecord(reader, version, VERSION)
  return record
}

/** Decodes the commands. Throws a StorageError (NEWER_VERSION) if this version does not know one of them. */
export function decodeEntry(record: EntryRecord): Entry {
  const { index, term, timeMs, wallMs, member, incarnation, batch } = record
  try {
    return { index, term, timeMs, wallMs, member, incarnation, batch, commands: decodeCommands(record.commands) }
  } catch (error) {
    const reason = (error as Error).message
    throw new StorageError('NEWER_VERSION', `This version does not understand log entry ${index}: ${reason}.`)
  }
}
