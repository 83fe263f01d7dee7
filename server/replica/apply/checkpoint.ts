/**
 * Decides when the state's changed rows are written to disk. The log can replay them, so they wait and coalesce up to
 * an age or a count, and then join the next flush. An idle member starts a flush for them.
 *
 * Rows that do not coalesce (a million leases, each renewed occasionally) are written as they change. Otherwise every
 * tenth flush would take as long as the nine before it. The log is trimmed only below a checkpoint that is synced.
 */
import { type ClusterMs, type LogIndex, logIndex } from '@leasehold/protocol'
import type { ReplicatedLog } from '../../log/index.js'
import type { Entry } from '../../machine/index.js'
import type { Store } from '../../storage/index.js'
import { REPLICA_LIMITS } from '../limits.js'
import type { StateMachine } from '../state-machine.js'
import { LogRetention } from './log-retention.js'

/** Entries that need no flush of their own (time entries) still advance the checkpoint after this many. */
const ENTRIES_MAX = 1_024
/** The number of commands from which an entry counts as large. */
const LARGE_ENTRY_COMMANDS = 32

export interface CheckpointOptions {
  readonly checkpointMs?: number
  readonly checkpointRows?: number
  /** How many log entries are kept below a checkpoint. */
  readonly tailEntries?: number
}

export class Checkpoint {
  readonly #store: Store
  readonly #log: ReplicatedLog
  readonly #tables: StateMachine['tables']
  readonly #ageMsMax: number
  readonly #rowsMax: number
  readonly #logRetention: LogRetention
  #appliedIndex: LogIndex
  #appliedMs: ClusterMs
  #stagedIndex: LogIndex
  #flushingIndex: LogIndex | null = null
  #syncedIndex: LogIndex
  #trimmedIndex: LogIndex
  /** When the oldest change that justifies a flush was applied, on the monotonic clock. */
  #dirtySinceMs: number | null = null
  #commandsSinceStaged = 0
  /** The applied index when `isIdleFlushDue` last checked. */
  #checkedIndex = 0

  constructor(store: Store, log: ReplicatedLog, tables: StateMachine['tables'], options: CheckpointOptions = {}) {
    this.#store = store
    this.#log = log
    this.#tables = tables
    this.#ageMsMax = options.checkpointMs ?? REPLICA_LIMITS.checkpointMs
    this.#rowsMax = options.checkpointRows ?? REPLICA_LIMITS.checkpointRows
    const { checkpointIndex, firstIndex, lastIndex, lastTimeMs } = store.recovered
    this.#logRetention = new LogRetention(firstIndex, lastIndex, options.tailEntries)
    this.#appliedIndex = this.#stagedIndex = this.#syncedIndex = checkpointIndex
    this.#appliedMs = lastTimeMs
    this.#trimmedIndex = logIndex(Math.max(0, firstIndex - 1))
  }

  /** Records an applied entry. `changesState` is false if it only advanced cluster time. */
  onApplied(entry: Entry, bytes: number, changesState: boolean, nowMs: number): void {
    this.#appliedIndex = entry.index
    this.#appliedMs = entry.timeMs
    this.#commandsSinceStaged += entry.commands.length
    this.#logRetention.add(entry.index, bytes)
    if (changesState) this.#dirtySinceMs ??= nowMs
  }

  /** Stages a checkpoint into the flush that is about to start, if one is due. */
  beforeFlush(nowMs: number): void {
    if (this.#isDue(nowMs, this.#ageMsMax * (this.#isLagging ? REPLICA_LIMITS.checkpointStretch : 1))) this.stage()
  }

  /** Only a few entries were applied since the last checkpoint, and they were large. */
  get #isLagging(): boolean {
    const entries = this.#appliedIndex - this.#stagedIndex
    return entries < REPLICA_LIMITS.checkpointEntries && this.#commandsSinceStaged >= entries * LARGE_ENTRY_COMMANDS
  }

  /** There are unwritten changes that justify a flush of their own. */
  get dirty(): boolean {
    return this.#dirtySinceMs !== null
  }

  /** Whether a member with nothing else to flush should start a flush for a checkpoint. */
  isIdleFlushDue(nowMs: number): boolean {
    // Storage stages deletions of its own, in the background.
    if (this.#store.staged) this.#dirtySinceMs ??= nowMs
    const hasApplied = this.#appliedIndex !== this.#checkedIndex
    if (this.#dirtySinceMs === null && !hasApplied) return false
    this.#checkedIndex = this.#appliedIndex
    // A member that is still applying large entries is only between two flushes, and its rows wait as in `beforeFlush`.
    const { idleFlushMs, checkpointStretch } = REPLICA_LIMITS
    return this.#isDue(nowMs, idleFlushMs * (hasApplied && this.#isLagging ? checkpointStretch : 1))
  }

  /** Stages a checkpoint of the current state, and trims the log below the last synced one. */
  stage(): void {
    if (this.#appliedIndex > this.#stagedIndex) {
      this.#store.stageCheckpoint(this.#appliedIndex, this.#appliedMs)
      this.#stagedIndex = this.#flushingIndex = this.#appliedIndex
    }
    this.#dirtySinceMs = null
    this.#commandsSinceStaged = 0
    const through = this.#logRetention.trimmable(this.#syncedIndex)
    if (through <= this.#trimmedIndex) return
    this.#log.trim(through)
    this.#trimmedIndex = through
  }

  /** Records that the flush has completed, so its checkpoint is durable. */
  onFlushed(): void {
    if (this.#flushingIndex === null) return
    this.#syncedIndex = this.#flushingIndex
    this.#flushingIndex = null
  }

  #isDue(nowMs: number, ageMs: number): boolean {
    if (this.#dirtySinceMs !== null && nowMs - this.#dirtySinceMs >= ageMs) return true
    if (this.#appliedIndex - this.#stagedIndex >= ENTRIES_MAX) return true
    let rows = 0
    let stored = 0
    for (const table of this.#tables) {
      rows += table.changeCount
      stored += table.storedChangeCount
    }
    if (rows >= this.#rowsMax) return true
    // New rows may be deleted before they are due (short leases should leave none), so if many are new, all wait.
    const share = REPLICA_LIMITS.spreadShare * Math.max(rows, this.#commandsSinceStaged)
    return stored >= REPLICA_LIMITS.spreadRows && stored >= share
  }
}
