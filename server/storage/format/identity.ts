/**
 * The identity of a data directory: its cluster, member and directory ids. It is stored both as a file and as a row of
 * the volume, and the two must match, so that files from different directories are never mixed. The file also shows
 * whether a bootstrap or restore was interrupted. Such a directory has acknowledged nothing and may be overwritten.
 */

import { CorruptionError, StorageError } from '../errors.js'
import { getU32, putU32, Reader, Writer } from './bytes.js'
import { crc32c } from './crc32c.js'
import { FORMAT } from './files.js'
import { endRecord, readVersion, writeVersion } from './record-version.js'

const MAGIC = 'leasehold'

/** `forming`: bootstrap is in progress. `unfinished`: a restore is, and serving or bootstrapping is not allowed. */
export type IdentityState = 'forming' | 'formed' | 'unfinished'
const STATES: readonly IdentityState[] = ['forming', 'formed', 'unfinished']

export interface Identity {
  readonly clusterId: string
  readonly memberId: string
  readonly directoryId: string
  /** Format of the records in this directory. */
  readonly format: number
}

export interface IdentityRecord extends Identity {
  readonly state: IdentityState
  /** Lower bound for fencing tokens, raised by every restore and recovery. 0 if there has been none. */
  readonly tokenFloor: number
}

export function encodeIdentity(identity: IdentityRecord): Uint8Array {
  const writer = new Writer(256)
  writer.u32(0)
  writer.text(MAGIC)
  writeVersion(writer, FORMAT)
  writer.u8(STATES.indexOf(identity.state))
  writer.text(identity.clusterId)
  writer.text(identity.memberId)
  writer.text(identity.directoryId)
  writer.u64(identity.tokenFloor)
  const bytes = Uint8Array.from(writer.view(0))
  putU32(bytes, 0, crc32c(bytes, 4))
  return bytes
}

/** Throws a StorageError (DAMAGED, NEWER_VERSION, OLDER_VERSION) or a CorruptionError. */
export function decodeIdentity(bytes: Uint8Array): IdentityRecord {
  if (bytes.length < 4 || getU32(bytes, 0) !== crc32c(bytes, 4) >>> 0) {
    throw new StorageError('DAMAGED', 'The identity of the data directory fails its checksum.')
  }
  const reader = new Reader(bytes.subarray(4))
  if (reader.text() !== MAGIC) throw new CorruptionError('The identity of the data directory has the wrong magic.')
  const format = readVersion(reader, FORMAT, 'The data directory')
  const identity = {
    format,
    state: decodeState(reader.u8()),
    clusterId: reader.text(),
    memberId: reader.text(),
    directoryId: reader.text(),
    tokenFloor: reader.u64(),
  }
  endRecord(reader, format, FORMAT)
  return identity
}

function decodeState(code: number): IdentityState {
  const state = STATES[code]
  if (state === undefined) throw new CorruptionError(`The identity of the data directory has unknown state ${code}.`)
  return state
}

export function sameIdentity(a: IdentityRecord, b: IdentityRecord): boolean {
  return (
    a.clusterId === b.clusterId &&
    a.memberId === b.memberId &&
    a.directoryId === b.directoryId &&
    a.tokenFloor === b.tokenFloor
  )
}
