/** Reads log entries from the volume, verifying the checksum, index and hash chain of each. */
import type { Entry } from '../../machine/index.js'
import type { VolumeReader } from '../../ports/index.js'
import { CorruptionError } from '../errors.js'
import { KIND, seqKey } from '../format/key-layout.js'
import { readRow } from '../format/rows.js'
import { decodeEntry, type EntryRecord, readEntry } from './entries.js'

const CHUNK_ROWS = 256

export interface LogRange {
  readonly from: number
  readonly to: number
}

/** Yields a range of records in chunks. Throws a CorruptionError at the first one that is missing or corrupt. */
export async function* readRecords(
  volume: VolumeReader,
  live: number,
  { from, to }: LogRange,
): AsyncGenerator<readonly EntryRecord[]> {
  let next = from
  let previous: Uint8Array | null = null
  if (to >= from) {
    const range = { from: seqKey(live, KIND.entry, from), to: seqKey(live, KIND.entry, to + 1), chunkRows: CHUNK_ROWS }
    for await (const chunk of volume.scan(range)) {
      const records: EntryRecord[] = []
      for (const [key, value] of chunk) {
        const record = readEntry(readRow(key, value, `Log entry ${next}`))
        if (record.index !== next) throw new CorruptionError(`Log entry ${next} is missing.`)
        if (previous !== null && Buffer.compare(previous, record.previous) !== 0) {
          throw new CorruptionError(`The log's hash chain is broken at entry ${next}.`)
        }
        previous = record.hash
        next += 1
        records.push(record)
      }
      yield records
    }
  }
  if (next !== to + 1) throw new CorruptionError(`Log entry ${next} is missing.`)
}

/** Like `readRecords`, with the commands decoded. */
export async function* readLog(volume: VolumeReader, live: number, range: LogRange): AsyncGenerator<readonly Entry[]> {
  for await (const records of readRecords(volume, live, range)) yield records.map(decodeEntry)
}
