/**
 * One end of a reliable stream of rows between a follower and the leader. Each end has at most one unacknowledged
 * batch, and every message repeats it. So rows arrive once and in order, however messages are lost or duplicated.
 */
import type { Batch } from '../messages.js'

export class Stream<Row> {
  /** Chosen by the follower. */
  readonly id: number
  #seq = 0
  #received = 0
  #unacked: readonly Row[] = []

  constructor(id: number) {
    this.id = id
  }

  /** Whether the last batch has been acknowledged, so that another may start. */
  get isIdle(): boolean {
    return this.#unacked.length === 0
  }

  /** What to send now. */
  get batch(): Batch<Row> {
    return { stream: this.id, seq: this.#seq, ack: this.#received, rows: this.#unacked }
  }

  start(rows: readonly Row[]): void {
    this.#seq++
    this.#unacked = rows
  }

  /** Returns the rows, unless they are duplicates. */
  receive<Other>({ seq, ack, rows }: Batch<Other>): readonly Other[] {
    if (ack === this.#seq) this.#unacked = []
    if (seq !== this.#received + 1) return []
    this.#received = seq
    return rows
  }
}
