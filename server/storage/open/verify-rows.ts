/**
 * Verifies the rows under one prefix against their superblock, without writing. Startup runs this on the live prefix,
 * and snapshot installation on the prefix that is about to become live.
 */
import { clusterMs, logIndex, term } from '@leasehold/protocol'
import type { StoredTable } from '../../machine/index.js'
import type { Volume, VolumeReader } from '../../ports/index.js'
import { CorruptionError, toStorageError } from '../errors.js'
import { decodeIdentity, type Identity, type IdentityRecord } from '../format/identity.js'
import { KIND, LIVE_KEY, plainKey } from '../format/key-layout.js'
import { readRow } from '../format/rows.js'
import { readSuperblock, type Superblock } from '../format/superblock.js'
import { HistoryTail } from '../history/history-tail.js'
import { loadHistory } from '../history/verify-on-open.js'
import type { EntryRecord } from '../log/entries.js'
import type { LoadedLog } from '../log/log-tail.js'
import { type LogRange, readRecords } from '../log/read-log.js'
import { TermIndex } from '../log/term-index.js'
import { StateTables } from '../state/tables.js'
import type { Recovered } from '../store.js'

export interface LiveRows {
  readonly live: number
  readonly superblock: Superblock
  readonly log: LoadedLog
  /** Damaged entries that are no longer needed. */
  readonly dropped: LogRange | null
  readonly history: HistoryTail
  readonly state: StateTables
  /** Warnings about corruption that does not affect any required data. */
  readonly notices: readonly string[]
}

/** Verifies the log, history and state, and loads the state into `tables`. Throws CorruptionError or StorageError. */
export async function verifyLiveRows(
  volume: Volume,
  live: number,
  superblock: Superblock,
  tables: readonly StoredTable[],
): Promise<LiveRows> {
  const { log, dropped } = await verifyLog(volume, live, superblock)
  const history = new HistoryTail(live, superblock)
  const notices = await loadHistory(volume, live, superblock, history)
  if (dropped) notices.unshift(`Log entries up to ${dropped.to}, below the checkpoint, are damaged and were dropped.`)
  const state = await loadState(volume, live, superblock, tables)
  return { live, superblock, log, dropped, history, state, notices }
}

export async function readLivePrefix(volume: VolumeReader): Promise<number> {
  const value = await volume.get(LIVE_KEY)
  if (value === undefined) throw new CorruptionError('The live prefix row is missing.')
  const payload = readRow(LIVE_KEY, value, 'The live prefix row')
  if (payload.length !== 1) throw new CorruptionError('The live prefix row has the wrong size.')
  return payload[0]!
}

export async function readIdentityRow(volume: VolumeReader, live: number): Promise<IdentityRecord> {
  const key = plainKey(live, KIND.identity)
  const value = await volume.get(key)
  if (value === undefined) throw new CorruptionError('The identity row is missing.')
  return decodeIdentity(readRow(key, value, 'The identity row'))
}

export async function readSuperblockRow(volume: VolumeReader, live: number): Promise<Superblock> {
  const key = plainKey(live, KIND.superblock)
  const value = await volume.get(key)
  if (value === undefined) throw new CorruptionError('The superblock is missing.')
  return readSuperblock(readRow(key, value, 'The superblock'))
}

/**
 * Verifies every entry. Returns the term index and the hashes of the entries that can still be overwritten. Entries at
 * or below the checkpoint only serve slow followers, so if one of them is corrupt they are all dropped.
 */
async function verifyLog(
  volume: Volume,
  live: number,
  superblock: Superblock,
): Promise<{ log: LoadedLog; dropped: LogRange | null }> {
  const { log, checkpoint } = superblock
  if (checkpoint.index > log.last || checkpoint.index < log.first - 1)
    throw new CorruptionError("The superblock's checkpoint is outside its log.")
  const kept = { from: log.first, to: checkpoint.index }
  let terms = new TermIndex(log.first - 1, log.baseTerm)
  const below = await verifyRange(volume, live, kept, (record) => trackTerm(terms, record)).catch((error: unknown) => {
    if (toStorageError(error).code !== 'DAMAGED') throw error
    return null
  })
  if (below === null) {
    log.first = checkpoint.index + 1
    log.baseTerm = checkpoint.term
    terms = new TermIndex(checkpoint.index, checkpoint.term)
  }
  if (terms.at(checkpoint.index) !== checkpoint.term) throw new CorruptionError('The log contradicts the superblock.')
  const links: { index: number; hash: Uint8Array }[] = []
  const range = { from: checkpoint.index + 1, to: log.last }
  const above = await verifyRange(volume, live, range, (record) => {
    trackTerm(terms, record)
    links.push({ index: record.index, hash: record.hash })
  })
  const base = below?.hash ?? above.previous ?? log.lastHash
  if (above.previous !== null && Buffer.compare(above.previous, base) !== 0) {
    throw new CorruptionError(`The log's hash chain is broken at entry ${range.from}.`)
  }
  links.unshift({ index: checkpoint.index, hash: base })
  if (Buffer.compare(links.at(-1)!.hash, log.lastHash) !== 0) {
    throw new CorruptionError(`Log entry ${log.last} does not match the superblock.`)
  }
  return { log: { links, terms }, dropped: below === null ? kept : null }
}

function trackTerm(terms: TermIndex, { index, term }: EntryRecord): void {
  if (term < terms.at(index - 1)) throw new CorruptionError(`Log entry ${index} has a lower term than its predecessor.`)
  terms.add(index, term)
}

/** Verifies a range. Returns the hash before its first entry and the hash of its last, both null if it is empty. */
async function verifyRange(volume: Volume, live: number, range: LogRange, onRecord: (record: EntryRecord) => void) {
  const ends: { previous: Uint8Array | null; hash: Uint8Array | null } = { previous: null, hash: null }
  for await (const records of readRecords(volume, live, range)) {
    for (const record of records) {
      ends.previous ??= Uint8Array.from(record.previous)
      ends.hash = record.hash
      onRecord(record)
    }
  }
  return ends
}

async function loadState(
  volume: Volume,
  live: number,
  superblock: Superblock,
  tables: readonly StoredTable[],
): Promise<StateTables> {
  const state = new StateTables(tables, live)
  await state.load(volume)
  if (!state.digest.matches(superblock.checkpoint)) {
    throw new CorruptionError(
      `The state does not match the superblock's digest (${state.digest.rows} rows found, ${superblock.checkpoint.rows} expected).`,
    )
  }
  return state
}

export function recoveredFrom(identity: Identity, { superblock, log, notices }: LiveRows): Recovered {
  return {
    identity,
    hardState: { term: term(superblock.term), votedFor: superblock.votedFor },
    checkpointIndex: logIndex(superblock.checkpoint.index),
    firstIndex: logIndex(superblock.log.first),
    lastIndex: logIndex(superblock.log.last),
    lastTimeMs: clusterMs(superblock.log.lastTimeMs),
    terms: log.terms.all.map((start) => ({ term: term(start.term), from: logIndex(start.from) })),
    flushes: superblock.flush,
    notices,
  }
}
