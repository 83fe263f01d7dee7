/**
 * Record versioning, which lets adjacent Leasehold versions read each other's data: in one directory across an upgrade
 * or downgrade, and between members during a rolling upgrade.
 *
 * Every record starts with two bytes: the version it was written in, and the oldest version that can read it. If
 * version N+1 only adds fields, it appends them and declares "readable from N", and version N ignores them. If it
 * changes the meaning of a field, it declares "readable from N+1" and may be written only when no member runs version
 * N. A reader never guesses: it rejects a record that is not declared readable.
 */

import { StorageError } from '../errors.js'
import type { Reader, Writer } from './bytes.js'

export interface Version {
  readonly version: number
  /** The oldest version that can read what this version writes. */
  readonly readableFrom: number
  /** The oldest version whose records this version can read. */
  readonly readsFrom: number
}

export function writeVersion(writer: Writer, { version, readableFrom }: Version): void {
  writer.u8(version)
  writer.u8(readableFrom)
}

/** Reads a record's version. Throws a StorageError (NEWER_VERSION, OLDER_VERSION) if it is not readable. */
export function readVersion(reader: Reader, known: Version, what: string): number {
  const version = reader.u8()
  const readableFrom = reader.u8()
  if (readableFrom > known.version) {
    const detail = `${what} has format ${version} and needs a version of Leasehold that reads format ${readableFrom}; this one reads ${known.version}.`
    throw new StorageError('NEWER_VERSION', detail)
  }
  if (version < known.readsFrom) {
    const detail = `${what} has format ${version}; this version of Leasehold reads format ${known.readsFrom} and later.`
    throw new StorageError('OLDER_VERSION', detail)
  }
  return version
}

/** Call after the last known field. Throws a CorruptionError on trailing bytes, unless the record is newer. */
export function endRecord(reader: Reader, version: number, known: Version): void {
  if (version <= known.version) reader.end()
}
