/** etcd's key-value store without time or failures: revisions, transactions, compaction and the space they take. */
import type { Comparison, DatabaseSize, KeyRange, KeyValue, Operation, Transaction } from '@leasehold/server/ports'

/** What one transaction changed. */
export interface Commit {
  readonly revision: number
  readonly puts: readonly KeyValue[]
  readonly deleted: readonly string[]
}

/** The space that one version of a key takes, besides the key and the value. */
const VERSION_BYTES = 32

export const bytesOf = ({ key, value }: { key: string; value?: Uint8Array | null }): number =>
  VERSION_BYTES + key.length + (value?.length ?? 0)

export const contains = ({ key, end }: KeyRange, candidate: string): boolean =>
  end === undefined ? candidate === key : key <= candidate && candidate < end

/** A commit, and the space that is freed once it is compacted: replaced versions and tombstones. */
type Revision = Commit & { readonly garbageBytes: number }

export class Store {
  revision = 1
  /** A watch cannot start before this revision. */
  compactedRevision = 0
  #values = new Map<string, Uint8Array>()
  #sortedKeys: string[] = []
  #history: Revision[] = []
  #usedBytes = 0
  #fileBytes = 0

  get size(): DatabaseSize {
    return { fileBytes: this.#fileBytes, usedBytes: this.#usedBytes }
  }

  clone(): Store {
    const copy = new Store()
    copy.revision = this.revision
    copy.compactedRevision = this.compactedRevision
    copy.#values = new Map(this.#values)
    copy.#sortedKeys = [...this.#sortedKeys]
    copy.#history = [...this.#history]
    copy.#usedBytes = this.#usedBytes
    copy.#fileBytes = this.#fileBytes
    return copy
  }

  /** A limit of 0 means no limit. The values are the stored ones: do not modify them. */
  get(range: KeyRange, limit = 0): KeyValue[] {
    const found: KeyValue[] = []
    for (let at = this.#position(range.key); at < this.#sortedKeys.length; at++) {
      const key = this.#sortedKeys[at]!
      if (!contains(range, key) || (limit > 0 && found.length === limit)) break
      found.push({ key, value: this.#values.get(key)! })
    }
    return found
  }

  /** `commit` is null if nothing changed; the revision then stays the same. */
  execute(transaction: Transaction): { succeeded: boolean; results: KeyValue[][]; commit: Commit | null } {
    const succeeded = (transaction.compare ?? []).every((comparison) => this.#holds(comparison))
    const commit = { revision: this.revision + 1, puts: [] as KeyValue[], deleted: [] as string[], garbageBytes: 0 }
    const run = (operation: Operation): KeyValue[] => {
      if (operation.kind === 'get') return this.get(operation, operation.limit)
      const old = this.get(operation)
      for (const version of old) commit.garbageBytes += bytesOf(version)
      if (operation.kind === 'put') {
        const put = { key: operation.key, value: Buffer.from(operation.value) }
        if (old.length === 0) this.#sortedKeys.splice(this.#position(put.key), 0, put.key)
        this.#values.set(put.key, put.value)
        this.#usedBytes += bytesOf(put)
        commit.puts.push(put)
        return []
      }
      this.#sortedKeys.splice(this.#position(operation.key), old.length)
      for (const { key } of old) {
        this.#values.delete(key)
        this.#usedBytes += bytesOf({ key })
        commit.garbageBytes += bytesOf({ key })
        commit.deleted.push(key)
      }
      return []
    }
    const results = (succeeded ? transaction.success : (transaction.failure ?? [])).map(run)
    if (commit.puts.length + commit.deleted.length === 0) return { succeeded, results, commit: null }
    this.revision = commit.revision
    this.#history.push(commit)
    this.#fileBytes = Math.max(this.#fileBytes, this.#usedBytes)
    return { succeeded, results, commit }
  }

  /** The commits from `revision` on, or null if that revision is compacted. */
  since(revision: number): readonly Commit[] | null {
    if (revision < this.compactedRevision) return null
    return this.#history.slice(Math.max(0, this.#history.length - (this.revision - revision + 1)))
  }

  compact(revision: number): void {
    if (revision <= this.compactedRevision) return
    for (const commit of this.#history)
      if (commit.revision > this.compactedRevision && commit.revision <= revision)
        this.#usedBytes -= commit.garbageBytes
    this.#history = this.#history.filter((commit) => commit.revision >= revision)
    this.compactedRevision = revision
  }

  defragment(): void {
    this.#fileBytes = this.#usedBytes
  }

  #holds({ value, ...range }: Comparison): boolean {
    const found = this.get(range, value === null ? 1 : 0)
    if (value === null) return found.length === 0
    return found.length > 0 && found.every((stored) => Buffer.compare(stored.value, value) === 0)
  }

  /** The position of the first key that is not less than `key`. */
  #position(key: string): number {
    let [low, high] = [0, this.#sortedKeys.length]
    while (low < high) {
      const middle = (low + high) >> 1
      if (this.#sortedKeys[middle]! < key) low = middle + 1
      else high = middle
    }
    return low
  }
}
