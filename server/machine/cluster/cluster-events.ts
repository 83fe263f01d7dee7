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

  constructor(rowsMax: number) {
    this.#rowsMax = rowsMax
  }

  /** Oldest first. Map order differs on a member restored from a snapshot. */
  all(): readonly EventRow[] {
    return [...this.table.values()].sort((a, b) => a.id - b.id)
  }

  /** A full table drops its oldest event. */
  add(event: Omit<ClusterEvent, 'id'>): void {
    const rows = this.all()
    const id = (rows.at(-1)?.id ?? 0) + 1
    if (rows.length >= this.#rowsMax) this.table.remove(codec.keyOf(rows[0]!), rows[0]!)
    this.table.insert(String(id), { saved: 0, change: -1, id, ...event })
  }
}
