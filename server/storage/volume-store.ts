/**
 * The Store implementation on a Disk. Changes are staged directly into the next batch, and one synced batch is written
 * at a time, each with the superblock. A failed write calls `fatal`, and nothing is acknowledged after it.
 */
import {
  type ChainedEvent,
  type ClusterMs,
  type HistoryEvent,
  type HistorySeq,
  historySeq,
  type LogIndex,
  logIndex,
  term,
} from '@leasehold/protocol'
import type { Entry } from '../machine/index.js'
import type { Disk, Volume, VolumeBatch } from '../ports/index.js'
import { StorageError } from './errors.js'
import { Writer } from './format/bytes.js'
import { BEHIND_FILE } from './format/files.js'
import { encodeIdentity, type IdentityRecord } from './format/identity.js'
import { KIND, LIVE_KEY, plainKey, seqKey } from './format/key-layout.js'
import { ROW_HEAD_BYTES, sealRow, wrapRow } from './format/rows.js'
import { type SidecarFile, type SidecarRecord, toSidecarRecord } from './format/sidecar-file.js'
import { type Superblock, writeSuperblock } from './format/superblock.js'
import { HistoryArchive } from './history/archive.js'
import type { PageSummary } from './history/archive-rows.js'
import type { SeqRange } from './history/ranges.js'
import { keysOfBlock } from './history/read-rows.js'
import { RetainedHistory } from './history/retained-history.js'
import { LogTail } from './log/log-tail.js'
import { type LogRange, readLog } from './log/read-log.js'
import { type LiveRows, recoveredFrom } from './open/verify-rows.js'
import { SnapshotStore } from './snapshot/snapshot-store.js'
import {
  type EventPage,
  type EventQuery,
  type HardState,
  type HistoryStatus,
  type IncomingSnapshot,
  NotInLogError,
  type OutgoingSnapshot,
  type Recovered,
  type Store,
} from './store.js'

/** The open, verified directory that the store takes over. */
export interface VolumeStoreDeps {
  readonly disk: Disk
  readonly volume: Volume
  readonly sidecar: SidecarFile
  readonly identity: IdentityRecord
  readonly rows: LiveRows
  readonly archived: readonly PageSummary[]
  readonly fatal: (error: Error) => void
}

const ARENA_BYTES = 262_144
/** An arena that a large batch grew beyond this size is released. */
const ARENA_KEPT_BYTES = 33_554_432
/** Archiving leaves this many events in the live history too, because snapshots in etcd take theirs from there. */
const LIVE_EVENTS_KEPT = 16_384

export class VolumeStore implements Store {
  readonly #deps: VolumeStoreDeps
  #rows!: LiveRows
  #recovered!: Recovered
  #log!: LogTail
  #retained!: RetainedHistory
  readonly #archive: HistoryArchive
  #batch: VolumeBatch | null = null
  /** Backs the keys and values of the next batch. `#spare` backs the batch in flight. */
  #arena = new Writer(ARENA_BYTES)
  #spare = new Writer(ARENA_BYTES)
  #hardStateChanged = false
  #dirty = false
  #inFlight: Promise<void> | null = null
  #failed = false
  #syncedCheckpoint = 0
  #syncedFlush = 0
  readonly #snapshots: SnapshotStore
  #purging: Promise<void> | null = null
  #closing: Promise<void> | null = null

  constructor(deps: VolumeStoreDeps) {
    const { rows, volume, identity } = deps
    this.#deps = deps
    this.#archive = new HistoryArchive(volume, deps.archived, (error) => this.#fail(error))
    this.#adopt(rows)
    if (rows.dropped !== null) this.#deleteEntries(rows.dropped)
    this.#snapshots = new SnapshotStore({
      volume,
      identity,
      archive: this.#archive,
      live: () => this.#rows.live,
      appliedIndex: () => this.#syncedCheckpoint,
      switchTo: (fresh) => this.#switchTo(fresh),
      fatal: (error) => this.#fail(error),
    })
  }

  get recovered(): Recovered {
    return this.#recovered
  }
  get flushes(): number {
    return this.#syncedFlush
  }

  async *entries(from: LogIndex, to: LogIndex): AsyncGenerator<readonly Entry[]> {
    // The scan takes its view now, so later trims and overwrites do not affect it.
    const { live, superblock } = this.#rows
    const { first } = superblock.log
    const last = this.#log.durable
    if (from < first || to > last) throw new NotInLogError(from, to, first, last)
    yield* readLog(this.#deps.volume, live, { from, to })
  }

  /** Returns the next batch and marks the store dirty. */
  #nextBatch(): VolumeBatch {
    if (this.#failed || this.#closing !== null) throw new Error('the store is closed or has failed')
    this.#dirty = true
    this.#batch ??= this.#deps.volume.batch()
    return this.#batch
  }

  stageEntries(entries: readonly Entry[]): void {
    if (entries.length === 0) return
    if (entries[0]!.index <= this.#rows.superblock.checkpoint.index) {
      throw new RangeError(`entry ${entries[0]!.index} is at or below the checkpoint`)
    }
    this.#log.stage(entries, this.#nextBatch(), this.#arena)
  }

  stageHardState(state: HardState): void {
    const { superblock } = this.#rows
    if (state.term < superblock.term) throw new RangeError(`term ${state.term} is lower than ${superblock.term}`)
    if (state.term === superblock.term && state.votedFor === superblock.votedFor) return
    this.#nextBatch()
    superblock.term = state.term
    superblock.votedFor = state.votedFor
    this.#hardStateChanged = true
  }

  stageEvents(events: readonly HistoryEvent[]): readonly ChainedEvent[] {
    const { history } = this.#rows
    const chained = history.stage(events)
    if (history.staged) {
      const batch = this.#nextBatch()
      if (history.full) history.seal(batch, this.#arena)
    }
    return chained
  }

  stageCheckpoint(applied: LogIndex, timeMs: ClusterMs): void {
    const { state, history, superblock } = this.#rows
    const { checkpoint, log } = superblock
    if (applied < checkpoint.index || applied > log.last) {
      throw new RangeError(`entry ${applied} is not between checkpoint ${checkpoint.index} and last entry ${log.last}`)
    }
    if (history.replaying && applied > this.#recovered.lastIndex) throw history.incompleteReplayError()
    state.stage(this.#nextBatch(), this.#arena)
    const { seq, hash } = history.chainEnd
    checkpoint.index = applied
    checkpoint.term = this.#log.termOf(applied)
    checkpoint.timeMs = timeMs
    checkpoint.rows = state.digest.rows
    checkpoint.digestLow = state.digest.digestLow
    checkpoint.digestHigh = state.digest.digestHigh
    checkpoint.historySeq = seq
    checkpoint.historyHash = hash
  }

  stageTrimLog(wanted: LogIndex): LogIndex {
    const first = Math.min(wanted, this.#snapshots.neededFrom)
    if (first > this.#syncedCheckpoint + 1) {
      throw new RangeError(
        `entries below ${first} are still needed: the synced checkpoint is ${this.#syncedCheckpoint}`,
      )
    }
    const { log } = this.#rows.superblock
    if (first > log.first) {
      this.#deleteEntries({ from: log.first, to: first - 1 })
      this.#log.trim(first)
    }
    return logIndex(log.first)
  }

  #deleteEntries({ from, to }: LogRange): void {
    const batch = this.#nextBatch()
    for (let index = from; index <= to; index += 1) batch.del(seqKey(this.#rows.live, KIND.entry, index))
  }

  stageTrimHistory(through: HistorySeq): void {
    const { history } = this.#rows
    if (through < history.first) return
    history.trim(through)
    this.#nextBatch()
    this.#purgeHistory()
  }

  setHistoryFloor(first: HistorySeq): void {
    this.#retained.floor = first
    this.#archive.trim(first)
  }

  async archiveHistory(onProgress: (seq: number) => void): Promise<void> {
    const retained = this.#retained
    for await (const seq of retained.archiveLive()) {
      if (this.#failed || this.#closing !== null || retained !== this.#retained) return
      const through = Math.min(seq, this.#rows.superblock.checkpoint.historySeq - LIVE_EVENTS_KEPT)
      if (through > 0) this.stageTrimHistory(historySeq(through))
      onProgress(seq)
    }
  }

  exportEvents(range: SeqRange): Promise<Uint8Array | null> {
    return this.#retained.export(range)
  }

  importEvents(bytes: Uint8Array, range: SeqRange): Promise<void> {
    return this.#retained.import(bytes, range)
  }

  /** Deletes the rows of trimmed history blocks in the background, as part of later batches. */
  #purgeHistory(): void {
    if (this.#purging !== null) return
    const run = async (): Promise<void> => {
      const { volume } = this.#deps
      const { history, live } = this.#rows
      for (let block = history.takeTrimmed(); block !== null; block = history.takeTrimmed()) {
        const keys = await keysOfBlock(volume, live, block)
        if (this.#failed || this.#closing !== null || this.#rows.live !== live) return
        const batch = this.#nextBatch()
        for (const key of keys) batch.del(key)
      }
    }
    this.#purging = run()
      .catch((error: Error) => this.#fail(error))
      .finally(() => {
        this.#purging = null
      })
  }

  get staged(): boolean {
    return this.#dirty
  }
  get failed(): boolean {
    return this.#failed
  }

  get flushing(): boolean {
    return this.#inFlight !== null
  }

  flush(done: () => void): void {
    if (this.#inFlight !== null) throw new Error('a flush is in flight')
    const batch = this.#nextBatch()
    const { history, live, superblock } = this.#rows
    history.seal(batch, this.#arena)
    history.updateSuperblock(superblock.history)
    this.#putSuperblock(batch, live, superblock)
    const syncSidecar = this.#hardStateChanged
    const sidecar = toSidecarRecord(superblock)
    const checkpoint = superblock.checkpoint.index
    const last = superblock.log.last
    const log = this.#log
    history.flushing()
    log.flushing()
    this.#batch = null
    this.#dirty = false
    this.#hardStateChanged = false
    ;[this.#arena, this.#spare] = [this.#spare, this.#arena]
    const finish = (): void => {
      this.#inFlight = null
      if (this.#spare.capacityBytes > ARENA_KEPT_BYTES) this.#spare = new Writer(ARENA_BYTES)
      this.#spare.clear()
      this.#syncedCheckpoint = checkpoint
      this.#syncedFlush = sidecar.flush
      log.flushed(last, checkpoint)
      history.flushed()
      if (history.blocks.length > 0 && this.#closing === null) this.#purgeHistory()
      done()
    }
    this.#inFlight = this.#write(batch, sidecar, syncSidecar)
    this.#inFlight.then(finish, (error: Error) => this.#fail(error))
  }

  async checkpointLog(): Promise<void> {
    const { checkpointIndex, lastIndex, lastTimeMs } = this.#recovered
    if (checkpointIndex === lastIndex) return
    this.stageCheckpoint(lastIndex, lastTimeMs)
    await new Promise<void>((resolve) => this.flush(resolve))
    this.#recovered = { ...this.#recovered, checkpointIndex: lastIndex, flushes: this.#syncedFlush }
  }

  /** Advances the flush number and adds the superblock to the batch. */
  #putSuperblock(batch: VolumeBatch, live: number, superblock: Superblock): void {
    superblock.flush += 1
    const key = plainKey(live, KIND.superblock)
    const from = this.#arena.length
    this.#arena.reserve(1_024)
    this.#arena.length += ROW_HEAD_BYTES
    writeSuperblock(this.#arena, superblock)
    const value = this.#arena.view(from)
    sealRow(key, value)
    batch.put(key, value)
  }

  async #write(batch: VolumeBatch, sidecar: SidecarRecord, syncSidecar: boolean): Promise<void> {
    await batch.commit()
    await this.#deps.sidecar.write(sidecar, syncSidecar)
  }

  #fail(error: Error): void {
    if (this.#failed) return
    this.#failed = true
    this.#deps.fatal(error)
  }

  async readEvents(query: EventQuery): Promise<EventPage> {
    const [reader, { first }] = [this.#retained, this.#rows.history]
    try {
      return await reader.read(query)
    } catch (error) {
      // Retry if a snapshot replaced the live history during the read, or its start was archived or trimmed.
      if (
        reader === this.#retained &&
        (first === this.#rows.history.first || query.after + 1 >= this.#rows.history.first)
      )
        throw error
      return this.readEvents(query)
    }
  }

  snapshot(eventsMax = Number.POSITIVE_INFINITY): Promise<OutgoingSnapshot> {
    return this.#snapshots.send(eventsMax)
  }

  receiveSnapshot(): IncomingSnapshot {
    if (this.#failed || this.#closing !== null) throw new Error('the store is closed or has failed')
    return this.#snapshots.receive()
  }

  /** Makes a received snapshot live with one batch that writes the live prefix, the identity and the superblock. */
  async #switchTo(rows: LiveRows): Promise<Recovered> {
    while (this.#inFlight !== null) await this.#inFlight
    if (this.#failed || this.#closing !== null)
      throw new StorageError('BAD_COPY', 'The snapshot arrived while the store was closing.')
    const { live, superblock } = rows
    const old = this.#rows.superblock
    if (superblock.term > old.term)
      throw new RangeError(`the snapshot has term ${superblock.term}, but this member is still in term ${old.term}`)
    Object.assign(superblock, { flush: old.flush, term: old.term, votedFor: old.votedFor })
    this.#arena.clear()
    this.#batch = null
    const batch = this.#deps.volume.batch()
    const identity = plainKey(live, KIND.identity)
    batch.put(LIVE_KEY, wrapRow(LIVE_KEY, Uint8Array.of(live)))
    batch.put(identity, wrapRow(identity, encodeIdentity(this.#deps.identity)))
    this.#putSuperblock(batch, live, superblock)
    this.#inFlight = this.#write(batch, toSidecarRecord(superblock), true)
    await this.#inFlight
    this.#inFlight = null
    this.#arena.clear()
    this.#batch = null
    this.#dirty = false
    this.#hardStateChanged = false
    this.#adopt(rows)
    // Keep a vote that was staged while the switch was in flight.
    if (old.term > superblock.term || old.votedFor !== superblock.votedFor) {
      this.stageHardState({ term: term(old.term), votedFor: old.votedFor })
    }
    return this.#recovered
  }

  #adopt(rows: LiveRows): void {
    const { volume, identity } = this.#deps
    this.#rows = rows
    this.#recovered = recoveredFrom(identity, rows)
    this.#log = new LogTail(rows)
    this.#retained = new RetainedHistory(volume, this.#archive, rows.live, rows.history)
    this.#syncedCheckpoint = rows.superblock.checkpoint.index
    this.#syncedFlush = rows.superblock.flush
  }

  async markRolledBack(detail: string): Promise<StorageError> {
    await this.#deps.disk.replaceFile(BEHIND_FILE, new TextEncoder().encode(detail))
    return new StorageError('BEHIND', detail)
  }

  freeBytes(): Promise<number> {
    return this.#deps.disk.freeBytes()
  }

  get history(): HistoryStatus {
    return this.#retained.status
  }

  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #close(): Promise<void> {
    const { sidecar, volume, disk } = this.#deps
    await this.#inFlight?.catch(() => {})
    await this.#purging
    await this.#snapshots.close()
    await this.#archive.close()
    await sidecar.close()
    await volume.close()
    await disk.close()
  }
}
