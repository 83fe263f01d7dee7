/**
 * The write side of the log: hash-chains new entries and overwrites conflicting suffixes. Only entries above the
 * checkpoint can be overwritten, so only their hashes are kept in memory.
 */
import type { Entry } from '../../machine/index.js'
import type { VolumeBatch } from '../../ports/index.js'
import type { Writer } from '../format/bytes.js'
import { KIND, seqKey } from '../format/key-layout.js'
import { ROW_HEAD_BYTES, sealRow } from '../format/rows.js'
import type { Superblock } from '../format/superblock.js'
import { writeEntry } from './entries.js'
import type { TermIndex } from './term-index.js'

interface Link {
  readonly index: number
  readonly hash: Uint8Array
}

/** The log state that was loaded at startup. */
export interface LoadedLog {
  /** Hashes of the entries from the checkpoint on. */
  readonly links: readonly Link[]
  readonly terms: TermIndex
}

interface LogTailDeps {
  readonly live: number
  readonly superblock: Superblock
  readonly log: LoadedLog
}

export class LogTail {
  readonly #live: number
  readonly #superblock: Superblock
  /** Hashes of all entries from the synced checkpoint to the end of the log, in order. */
  #links: Link[]
  readonly #terms: TermIndex
  #durable: number
  /** The last entry not overwritten since the current flush began. That flush makes no later entry durable. */
  #lastUnchanged = Number.POSITIVE_INFINITY

  constructor({ live, superblock, log: { links, terms } }: LogTailDeps) {
    this.#live = live
    this.#superblock = superblock
    this.#links = [...links]
    this.#terms = terms
    this.#durable = superblock.log.last
  }

  /** The last entry that can be read back. */
  get durable(): number {
    return Math.min(this.#durable, this.#superblock.log.last)
  }

  /** The term of an entry in the log, or of the entry just before the first. */
  termOf(index: number): number {
    return this.#terms.at(index)
  }

  /** Adds entries to the batch. Throws a RangeError, and stages nothing, if they do not continue the log. */
  stage(entries: readonly Entry[], batch: VolumeBatch, writer: Writer): void {
    const { log } = this.#superblock
    const first = entries[0]!.index
    if (first > log.last + 1) throw new RangeError(`entry ${first} does not follow ${log.last}`)
    this.#assertOrdered(entries)
    if (first <= log.last) this.#truncate(first, batch)
    for (const entry of entries) {
      const key = seqKey(this.#live, KIND.entry, entry.index)
      const from = writer.length
      writer.reserve(ROW_HEAD_BYTES)
      writer.length += ROW_HEAD_BYTES
      const hash = writeEntry(writer, entry, log.lastHash)
      const value = writer.view(from)
      sealRow(key, value)
      batch.put(key, value)
      log.last = entry.index
      log.lastTerm = entry.term
      log.lastTimeMs = entry.timeMs
      log.lastHash = hash
      this.#terms.add(entry.index, entry.term)
      this.#links.push({ index: entry.index, hash })
    }
  }

  #assertOrdered(entries: readonly Entry[]): void {
    let index: number = entries[0]!.index
    let term = this.#terms.at(index - 1)
    for (const entry of entries) {
      if (entry.index !== index) throw new RangeError(`entry ${entry.index} does not follow ${index - 1}`)
      if (entry.term < term) throw new RangeError(`entry ${index} has term ${entry.term} but follows term ${term}`)
      term = entry.term
      index += 1
    }
  }

  /** Deletes the entries from `first` on. */
  #truncate(first: number, batch: VolumeBatch): void {
    const { log } = this.#superblock
    const kept = this.#links.findIndex((link) => link.index === first - 1)
    if (kept < 0) throw new RangeError(`entry ${first} can no longer be replaced`)
    for (let index = first; index <= log.last; index += 1) batch.del(seqKey(this.#live, KIND.entry, index))
    this.#links = this.#links.slice(0, kept + 1)
    this.#terms.truncate(first)
    log.last = first - 1
    log.lastHash = this.#links[kept]!.hash
    this.#durable = Math.min(this.#durable, first - 1)
    this.#lastUnchanged = Math.min(this.#lastUnchanged, first - 1)
  }

  /** Records that entries below `first` have been deleted. */
  trim(first: number): void {
    const { log } = this.#superblock
    log.baseTerm = this.#terms.at(first - 1)
    log.first = first
    this.#terms.trim(first)
  }

  /** Call when a batch with all staged entries starts to flush. */
  flushing(): void {
    this.#lastUnchanged = Number.POSITIVE_INFINITY
  }

  /** Call when a batch has become durable, with the last index and checkpoint index that it contained. */
  flushed(last: number, checkpoint: number): void {
    this.#durable = Math.min(last, this.#lastUnchanged)
    const kept = this.#links.findIndex((link) => link.index >= checkpoint)
    if (kept > 0) this.#links = this.#links.slice(kept)
  }
}
