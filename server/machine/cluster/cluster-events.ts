/** The newest elections and membership changes. `changes.ts` detects them. */
import type { ClusterEventType } from '@leasehold/protocol'
import type { Row } from '../tables/dirty-rows.js'
import { type Codec, Table } from '../tables/table.js'

export interface ClusterEvent {
  /** Increases by 1 with each event. */
  readonly id: number
  readonly type: ClusterEventType
  readonly member: string
  /** For an election, the previous leader, or empty if it is unknown. Otherwise the ID of the member's directory. */
  readonly detail: string
  readonly term: number
  /** Unix time, by the leader's clock. */
  readonly atMs: number
  /** The last history event before this one, or 0 if there was none. */
  readonly afterSeq: number
}

type EventRow = ClusterEvent & Row

const codec: Codec<EventRow> = {
  name: 'clusterevents',
  keyOf: ({ id }) => String(id),
  encode: ({ type, member, detail, term, atMs, afterSeq }) => [type, member, detail, term, atMs, afterSeq],
  decode: (key, fields) => ({
    saved: 0,
    change: -1,
    id: Number(key),
    type: fields.text() as ClusterEventType,
    member: fields.text(),
    detail: fields.text(),
    term: fields.int(),
    atMs: fields.int(),
    afterSeq: fields.int(),
  }),
}

export class ClusterEvents {
  readonly table = new Table(codec)
  readonly #rowsMax: number
  /** Oldest first. Map order differs on a member restored from a snapshot. */
  #rows: EventRow[] = []

  constructor(rowsMax: number) {
    this.#rowsMax = rowsMax
  }

  buildIndexes(): void {
    this.#rows = [...this.table.values()].sort((a, b) => a.id - b.id)
  }

  /** Oldest first. */
  all(): readonly ClusterEvent[] {
    return [...this.#rows]
  }

  /** A full table drops its oldest event. */
  add(event: Omit<ClusterEvent, 'id'>): void {
    const rows = this.#rows
    const row = { saved: 0, change: -1, id: (rows.at(-1)?.id ?? 0) + 1, ...event }
    if (rows.length >= this.#rowsMax) this.table.remove(codec.keyOf(rows[0]!), rows.shift()!)
    this.table.insert(codec.keyOf(row), row)
    rows.push(row)
  }
}
