/**
 * The last key set that a member fetched from each JWT issuer. `server/api/access/key-set-sync.ts` writes and reads them.
 */
import { LIMITS, type Reply, type StoreKeySet } from '@leasehold/protocol'
import { nameBytes, ROW_BYTES, textBytes } from './heap-bytes.js'
import { DONE } from './replies.js'
import type { Row } from './tables/dirty-rows.js'
import { type Codec, Table } from './tables/table.js'

export interface StoredKeySet {
  readonly source: string
  /** Log index of its last change. */
  readonly version: number
  readonly keys: string
}

type KeySetRow = StoredKeySet & Row

const codec: Codec<KeySetRow> = {
  name: 'issuerkeys',
  keyOf: ({ source }) => source,
  bytesOf: ({ source, keys }) => ROW_BYTES.other + nameBytes(source) + textBytes(keys),
  encode: ({ version, keys }) => [version, keys],
  decode: (source, f) => ({ saved: 0, change: -1, source, version: f.int(), keys: f.text() }),
}

export class IssuerKeySets {
  readonly table = new Table(codec)

  /** Oldest first. */
  all(): readonly StoredKeySet[] {
    return this.#rows()
  }

  /**
   * Has no effect unless the version matches. A full table drops its oldest set, which a member that uses it rewrites.
   */
  store({ source, ifVersion, keys }: StoreKeySet, version: number): Reply {
    if (source === null) {
      for (const row of this.#rows()) this.#remove(row)
      return DONE
    }
    const before = this.table.get(source)
    if ((before?.version ?? 0) !== ifVersion) return DONE
    if (before !== undefined) this.#remove(before)
    if (keys === null) return DONE
    if (this.table.size >= LIMITS.storedKeySetsMax) this.#remove(this.#rows()[0]!)
    this.table.insert(source, { saved: 0, change: -1, source, version, keys })
    return DONE
  }

  /** Not in Map order, which differs on a member restored from a snapshot. */
  #rows(): KeySetRow[] {
    return [...this.table.values()].sort((a, b) => a.version - b.version || (a.source < b.source ? -1 : 1))
  }

  #remove(row: KeySetRow): void {
    this.table.remove(row.source, row)
  }
}
