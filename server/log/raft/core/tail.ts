/** The in-memory suffix of the log: all entries not yet durable and committed, and as many older ones as fit. */
import { type LogIndex, logIndex } from '@leasehold/protocol'
import type { LogEntry } from './types.js'

/** The array is compacted once its empty leading elements exceed both this number and half of its length. */
const SLACK = 1_024

export class Tail<E extends LogEntry> {
  /** Elements before `#head` belonged to dropped entries. */
  #entries: (E | undefined)[] = []
  #head = 0
  #first: LogIndex
  #bytes = 0

  /** `first` is the index of the next entry to be added. */
  constructor(first: LogIndex) {
    this.#first = first
  }

  /** The first index in memory, or one past the end of the log if the tail is empty. */
  get first(): LogIndex {
    return this.#first
  }
  get count(): number {
    return this.#entries.length - this.#head
  }
  get bytes(): number {
    return this.#bytes
  }

  at(index: LogIndex): E {
    return this.#entries[this.#head + index - this.#first]!
  }

  add(entry: E): void {
    this.#entries.push(entry)
    this.#bytes += entry.bytes
  }

  /** Removes the entries from `from` on. */
  truncate(from: LogIndex): void {
    if (from <= this.#first) this.reset(from)
    else while (this.#first + this.count > from) this.#bytes -= this.#entries.pop()!.bytes
  }

  /** Removes all entries. `first` is the index of the next entry to be added. */
  reset(first: LogIndex): void {
    this.#entries = []
    this.#head = 0
    this.#first = first
    this.#bytes = 0
  }

  dropFirst(): void {
    this.#bytes -= this.#entries[this.#head]!.bytes
    this.#entries[this.#head++] = undefined
    this.#first = logIndex(this.#first + 1)
    if (this.#head > SLACK && this.#head * 2 > this.#entries.length) {
      this.#entries = this.#entries.slice(this.#head)
      this.#head = 0
    }
  }

  /** Returns as many entries in [from, through] as fit the limits, but at least one. `from` must be in memory. */
  slice(from: LogIndex, through: LogIndex, bytesMax: number, countMax: number): E[] {
    const out: E[] = []
    let bytes = 0
    const start = this.#head + from - this.#first
    const end = this.#head + through - this.#first
    for (let i = start; i <= end && out.length < countMax; i++) {
      const entry = this.#entries[i]!
      bytes += entry.bytes
      if (bytes > bytesMax && out.length > 0) break
      out.push(entry)
    }
    return out
  }
}
