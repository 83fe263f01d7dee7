/**
 * The local Raft log, and the indexes up to which it is synced, committed and applied.
 *
 *   applied <= applying <= commit <= last,  applying <= synced < stagedFrom <= last + 1
 *
 * Invariants: a committed entry is never overwritten. An entry that replaced another while the write of that other
 * entry was in flight is not considered durable when the write completes.
 */
import { type LogIndex, logIndex, type Term } from '@leasehold/protocol'
import type { RaftLimits } from './limits.js'
import { Tail } from './tail.js'
import { Terms } from './terms.js'
import type { LogEntry, RaftStart } from './types.js'

const UNLIMITED = Number.POSITIVE_INFINITY

export class Log<E extends LogEntry> {
  readonly #limits: RaftLimits
  #terms: Terms
  readonly #tail: Tail<E>
  #last: LogIndex
  /** Never decreases, except when a snapshot with a lower index is restored. */
  #commit: LogIndex
  /** The last entry that was returned to the driver to be applied. */
  #applying: LogIndex
  #applied: LogIndex
  /** The disk matches this log up to this index. Decreases only when a suffix is replaced. */
  #synced: LogIndex
  /**
   * The first entry of the next write. Entries between `synced` and this index are in the write in flight. Truncation
   * moves it back, so that write counts only for the entries that were not replaced.
   */
  #stagedFrom: LogIndex
  /** The indexes of the configuration entries after `applied`, in order. */
  readonly #reconfigurations: LogIndex[]

  constructor(start: RaftStart, limits: RaftLimits) {
    const { firstIndex, lastIndex, applied, commit } = start
    const valid = firstIndex - 1 <= applied && applied <= commit && commit <= lastIndex
    if (!valid) throw new Error('the initial state must have first - 1 <= applied <= commit <= last')
    this.#limits = limits
    this.#terms = new Terms(logIndex(firstIndex - 1), start.terms)
    this.#last = lastIndex
    this.#tail = new Tail<E>(logIndex(lastIndex + 1))
    this.#applied = applied
    this.#applying = applied
    this.#synced = lastIndex
    this.#stagedFrom = logIndex(lastIndex + 1)
    this.#reconfigurations = [...start.reconfigurations]
    // A leader proposes a change only after it has applied the previous one, so all but the newest are committed.
    this.#commit = logIndex(Math.max(commit, this.#reconfigurations.at(-2) ?? 0))
  }

  get first(): LogIndex {
    return logIndex(this.#terms.base + 1)
  }
  get last(): LogIndex {
    return this.#last
  }
  get lastTerm(): Term {
    return this.#terms.last
  }
  get commit(): LogIndex {
    return this.#commit
  }
  get applied(): LogIndex {
    return this.#applied
  }
  get applying(): LogIndex {
    return this.#applying
  }
  get synced(): LogIndex {
    return this.#synced
  }
  /** The first index that is in memory. */
  get inMemoryFrom(): LogIndex {
    return this.#tail.first
  }
  /** Whether any entries are waiting for the next write. */
  get hasStaged(): boolean {
    return this.#stagedFrom <= this.#last
  }
  /** Whether the log has an unapplied configuration entry. */
  get hasUnappliedConfig(): boolean {
    return this.#reconfigurations.length > 0
  }
  /** Whether a configuration entry is committed but unapplied, which makes the active configuration outdated. */
  get hasOutdatedConfig(): boolean {
    return this.#reconfigurations.length > 0 && this.#reconfigurations[0]! <= this.#commit
  }

  /** Returns null if the entry has been trimmed or is beyond the end of the log. */
  termAt(index: LogIndex): Term | null {
    return index < this.#terms.base || index > this.#last ? null : this.#terms.at(index)
  }
  /** The last index at or before `index` whose term is at most `maxTerm`. It may lie before the start of the log. */
  lastAtMost(index: LogIndex, maxTerm: Term): LogIndex {
    return index < this.#terms.base ? index : this.#terms.lastAtMost(index, maxTerm)
  }
  /** The term of the entry at the commit index. */
  get commitTerm(): Term {
    return this.#terms.at(this.#commit)
  }

  /** Whether an entry that a peer reports as committed is in this log and above the commit index. */
  isNewCommit(index: LogIndex, term: Term): boolean {
    return index > this.#commit && this.termAt(index) === term
  }

  /** Whether a candidate's log that ends at this entry is at least as up to date as this one (Raft paper, 5.4.1). */
  isUpToDate(lastIndex: LogIndex, lastTerm: Term): boolean {
    return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.#last)
  }

  /** Returns as many entries in [from, through] as fit the limits, but at least one. `from` must be in memory. */
  slice(from: LogIndex, through: LogIndex, bytesMax: number, countMax = UNLIMITED): E[] {
    return this.#tail.slice(from, through, bytesMax, countMax)
  }

  /** The entry must be in memory. */
  bytesOf(index: LogIndex): number {
    return this.#tail.at(index).bytes
  }

  /** The caller must have checked that the entry's index and term continue the log. */
  append(entry: E): void {
    this.#terms.add(entry.index, entry.term)
    this.#tail.add(entry)
    this.#last = entry.index
    if (entry.reconfigures) this.#reconfigurations.push(entry.index)
  }

  /** Removes the entries from `from` on, which conflict with the leader's log. */
  truncate(from: LogIndex): void {
    if (from <= this.#commit) throw new Error(`entry ${from} is committed and cannot be replaced`)
    this.#terms.truncate(from)
    this.#tail.truncate(from)
    this.#last = logIndex(from - 1)
    if (this.#synced >= from) this.#synced = this.#last
    if (this.#stagedFrom > from) this.#stagedFrom = from
    while ((this.#reconfigurations.at(-1) ?? 0) >= from) this.#reconfigurations.pop()
  }

  commitTo(index: LogIndex): void {
    if (index > this.#last) throw new Error(`cannot commit entry ${index}: it is beyond the end of the log`)
    if (index <= this.#commit) return
    this.#commit = index
    this.#evict()
  }

  /** Returns the entries for the next write, and marks them as in flight. */
  stage(): E[] {
    const out = this.hasStaged ? this.#tail.slice(this.#stagedFrom, this.#last, UNLIMITED, UNLIMITED) : []
    this.#stagedFrom = logIndex(this.#last + 1)
    return out
  }

  /** Called when the write in flight is durable. */
  markSynced(): void {
    this.#synced = logIndex(this.#stagedFrom - 1)
    this.#evict()
  }

  /** The range of entries that are committed, synced and not yet returned to the driver. Null if it is empty. */
  get nextToApply(): { readonly from: LogIndex; readonly through: LogIndex } | null {
    const through = logIndex(Math.min(this.#commit, this.#synced))
    return through > this.#applying ? { from: logIndex(this.#applying + 1), through } : null
  }
  markApplying(through: LogIndex): void {
    this.#applying = through
  }

  appliedTo(index: LogIndex): void {
    if (index < this.#applied || index > this.#applying) throw new Error(`applied index ${index} is out of range`)
    this.#applied = index
    while (this.#reconfigurations.length > 0 && this.#reconfigurations[0]! <= index) this.#reconfigurations.shift()
  }

  trim(first: LogIndex): void {
    if (first > this.#applied + 1) throw new Error(`entries below ${first} are not all applied`)
    if (first <= this.first) return
    while (this.#tail.first < first && this.#tail.count > 0) this.#tail.dropFirst()
    this.#terms.trim(logIndex(first - 1))
  }

  /**
   * Replaces the log with a snapshot that is durable and applied. Nothing is written during an installation, so entries
   * that arrived meanwhile were never acknowledged. The leader sends them again, along with its commit index.
   */
  restore(index: LogIndex, term: Term): void {
    if (index < this.#applying) throw new Error(`a snapshot of entry ${index} is older than what is applied`)
    this.#terms = new Terms(index, [{ term: term, from: index }])
    this.#tail.reset(logIndex(index + 1))
    this.#last = index
    this.#commit = index
    this.#applying = index
    this.#applied = index
    this.#synced = index
    this.#stagedFrom = logIndex(index + 1)
    this.#reconfigurations.length = 0
  }

  /** Evicts durable, committed entries while the tail is over its limits. */
  #evict(): void {
    const tail = this.#tail
    const evictable = Math.min(this.#commit, this.#synced)
    while (
      (tail.bytes > this.#limits.tailBytesMax || tail.count > this.#limits.tailEntriesMax) &&
      tail.count > 0 &&
      tail.first <= evictable
    ) {
      tail.dropFirst()
    }
  }
}
