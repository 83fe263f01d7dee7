/**
 * The Store interface: durable storage for the log, state and history, with one writer and one synced batch in flight.
 * Callers stage changes and then call `flush`, which atomically writes everything staged so far.
 */
import type { ChainedEvent, ClusterMs, HistoryEvent, HistorySeq, LogIndex, Term } from '@leasehold/protocol'
import type { Entry, StoredTable } from '../machine/index.js'
import type { StorageError } from './errors.js'
import type { Identity } from './format/identity.js'
import type { SeqRange } from './history/ranges.js'
import type { SnapshotHead } from './snapshot/header.js'

export interface HardState {
  readonly term: Term
  /** An opaque string. Replication uses `member@directory`. */
  readonly votedFor: string | null
}

/** The verified state of the directory when it was opened. */
export interface Recovered {
  readonly identity: Identity
  readonly hardState: HardState
  /** The tables passed to openStore reflect this index. Later entries must be replayed. */
  readonly checkpointIndex: LogIndex
  readonly firstIndex: LogIndex
  readonly lastIndex: LogIndex
  readonly lastTimeMs: ClusterMs
  /** The first index of each term within [firstIndex - 1, lastIndex], in order. Entry 0 has term 0. */
  readonly terms: readonly { readonly term: Term; readonly from: LogIndex }[]
  /**
   * Number of the last batch found. It only grows during a directory's lifetime, so a peer that has seen a higher one
   * knows that the directory was rolled back and has lost acknowledged writes.
   */
  readonly flushes: number
  /** Warnings about corruption that does not affect any required data. */
  readonly notices: readonly string[]
}

export interface Store {
  /** As of opening, of `checkpointLog`, or of the last snapshot that was installed. */
  readonly recovered: Recovered
  /** Number of the last durable batch. */
  readonly flushes: number
  /**
   * Yields the verified entries in [from, to] in chunks, from a view taken when the first chunk is requested. Entries
   * that are trimmed or overwritten after that are still returned, so a caller reading above the commit index must
   * compare terms. Rejects with NotInLogError if any of them is already trimmed or not yet durable.
   */
  entries(from: LogIndex, to: LogIndex): AsyncIterable<readonly Entry[]>

  /** Stages entries. If the first index is already in the log, they replace the suffix from there. */
  stageEntries(entries: readonly Entry[]): void
  stageHardState(state: HardState): void
  /**
   * Hash-chains and stages events, and returns the new ones with their hashes. Events reproduced by replay must be
   * passed in too: they are not staged again, but compared with the stored ones, and a mismatch throws a StorageError.
   */
  stageEvents(events: readonly HistoryEvent[]): readonly ChainedEvent[]
  /**
   * Stages the changes of all tables, which must reflect entry `applied`. Throws a StorageError if `applied` is past
   * the recovered log and replay has produced fewer events than are stored.
   */
  stageCheckpoint(applied: LogIndex, timeMs: ClusterMs): void
  /**
   * Deletes entries below `first`, except those that the receiver of an open snapshot needs, and returns the log's new
   * first index. Throws if that would delete an entry above the synced checkpoint.
   */
  stageTrimLog(first: LogIndex): LogIndex
  stageTrimHistory(through: HistorySeq): void
  /**
   * Sets the first event that the cluster retains: earlier ones leave the archive, and later ones that are missing
   * count as gaps. Call it after opening, after installing a snapshot, and whenever it changes.
   */
  setHistoryFloor(first: HistorySeq): void
  /** True if there are staged changes that no flush has taken yet. */
  readonly staged: boolean
  readonly flushing: boolean
  /** True after a failed write. The process is about to exit and must not send any more replies. */
  readonly failed?: boolean
  /**
   * Writes all staged changes as one synced batch, and calls `done` when it is durable. No other flush may be in
   * flight. On failure it calls `StoreOptions.fatal` instead of `done`, and the process must exit.
   */
  flush(done: () => void): void
  /**
   * Before the store is in use: flushes a checkpoint of the whole recovered log, which the caller has applied to the
   * tables, staging its events. `recovered` is then what opening would return. On failure it never settles, as `flush`.
   */
  checkpointLog(): Promise<void>

  /**
   * Reads a page of events, including staged ones, optionally filtered by name or prefix. A page ends at a gap. Throws
   * AUDIT_CORRUPT if its events are damaged, or if it would begin in a gap that follows `history.first`.
   */
  readEvents(query: EventQuery): Promise<EventPage>
  readonly history: HistoryStatus
  /**
   * Copies the durable history into the archive, which installing a snapshot keeps. It frees the old rows as it goes,
   * so flushes must continue. `onProgress` receives the last event copied. After a crash, it resumes where it stopped.
   */
  archiveHistory(onProgress: (seq: number) => void): Promise<void>
  /** Encodes the newest events of the range, at most 1 MiB, for `importEvents`. Null or AUDIT_CORRUPT if it cannot. */
  exportEvents(range: SeqRange): Promise<Uint8Array | null>
  /**
   * Durably fills the end of a gap with what another member has exported for `range`. Rejects with BAD_COPY unless the
   * events form a hash chain that links to their neighbors here.
   */
  importEvents(bytes: Uint8Array, range: SeqRange): Promise<void>
  /**
   * Opens a consistent snapshot of the last synced checkpoint and the history up to it, for a lagging member or a
   * backup. Writes continue, but later entries are not trimmed until it is closed. Rejects if the directory is corrupt.
   * With `eventsMax`, it includes only that many of the newest events, and none from the archive.
   */
  snapshot(eventsMax?: number): Promise<OutgoingSnapshot>
  /** Starts receiving a snapshot, and aborts any earlier one that was not installed. */
  receiveSnapshot(): IncomingSnapshot
  /**
   * Marks the directory as rolled back, so that every later open fails with BEHIND and the given explanation.
   * Resolves to that error once the mark is durable, and rejects if the write fails.
   */
  markRolledBack(detail: string): Promise<StorageError>
  /** Free disk space in bytes. */
  freeBytes(): Promise<number>
  /** Waits for the flush in flight, then releases the directory. Idempotent. */
  close(): Promise<void>
}

export interface HistoryStatus {
  /** The oldest event that this member has. It has none if `first > last`. */
  readonly first: HistorySeq
  readonly last: HistorySeq
  /** Approximate, like `oldestMs`. */
  readonly bytes: number
  readonly oldestMs: ClusterMs
  /** The events that the cluster has not trimmed and this member lacks, in order. One gap may precede `first`. */
  readonly gaps: readonly SeqRange[]
}

export interface OutgoingSnapshot {
  readonly head: SnapshotHead
  /**
   * Yields the snapshot lazily, in checksummed chunks of at most CHUNK_BYTES_MAX. The last chunk proves completeness.
   * Call it only once. Rejects if a local row is corrupt. The view is released when iteration ends or is abandoned.
   * A backup passes `takenAtMs`, the Unix time before which every acknowledged write is included.
   */
  chunks(takenAtMs?: number): AsyncIterable<Uint8Array>
  /** Allows the log entries after the snapshot to be trimmed again. Idempotent. */
  close(): Promise<void>
}

/**
 * A snapshot being received. A bad snapshot (BAD_COPY or a version error) is aborted and leaves the old state in place.
 * A disk failure goes to `fatal`, as with any write.
 */
export interface IncomingSnapshot {
  /** Null until the first chunk has been added. */
  readonly head: SnapshotHead | null
  /** True when the last chunk has been added and all staged rows are durable. */
  readonly complete: boolean
  /** Adds the next chunk. For backpressure, await the result or keep only a few calls in flight. */
  add(chunk: Uint8Array): Promise<void>
  /**
   * Verifies the staged rows with the startup checks, loads them into `tables` (of a new state machine), and makes them
   * live in one synced batch. The log restarts empty after the snapshot's index, the term and vote are kept, and the
   * store stops using the earlier tables. Returns what opening would return.
   *
   * Votes may be flushed meanwhile. Entries, events and rows staged or flushed before this resolves are discarded with
   * the old state, so do not apply or acknowledge them.
   */
  install(tables: readonly StoredTable[]): Promise<Recovered>
  /** Discards the snapshot. Safe to call at any time. */
  abort(): Promise<void>
}

/** The requested entries cannot be read: those below `first` are trimmed, those above `last` are not durable yet. */
export class NotInLogError extends RangeError {
  override readonly name = 'NotInLogError'
  readonly first: number
  readonly last: number

  constructor(from: number, to: number, first: number, last: number) {
    super(`entries ${from} to ${to} are not within ${first} to ${last}`)
    this.first = first
    this.last = last
  }
}

export interface EventQuery {
  readonly after: HistorySeq
  readonly limit: number
  readonly name?: string
  readonly prefix?: string
  /** A page that would begin in a gap begins after it. */
  readonly skipGaps?: boolean
}

export interface EventPage {
  readonly events: readonly ChainedEvent[]
  /** The `after` of the next page, or null at the current end. A short or empty page can still have a next page. */
  readonly next: HistorySeq | null
}

export interface StoreOptions {
  readonly tables: readonly StoredTable[]
  readonly fatal: (error: Error) => void
  /** The member that the directory must belong to. */
  readonly memberId: string
}
