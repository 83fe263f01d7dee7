/**
 * The memory budget for what a member has sent and its clients have not read yet, over all sessions, event streams and
 * large HTTP responses. From half of the budget on, a reader with a backlog counts as congested, which pauses its watches
 * and its requests. At the budget, the reader that has had a backlog for the longest time is disconnected.
 */
import type { Telemetry } from '../../ports/index.js'

export const SEND_BUFFERS = {
  /** Each queued write counts as this much, besides its bytes. */
  writeBytes: 4_096,
  /** The most of the budget that is on the heap: the bytes are outside it, and a queued write takes up to 512 inside. */
  heapShare: 1 / 8,
  /** This much is not a backlog, so that one write in progress costs nothing. */
  freeBytes: 8_192,
} as const

export interface SlowReader {
  /** Destroys the connection. */
  disconnect(): void
}

export class SendBuffers {
  readonly #bytesMax: number
  readonly #telemetry: Telemetry
  /** The readers that have a backlog, in the order in which it began. */
  readonly #backlogs = new Map<SlowReader, number>()
  #bytes = 0
  #warned = false

  constructor(bytesMax: number, telemetry: Telemetry) {
    this.#bytesMax = bytesMax
    this.#telemetry = telemetry
  }

  get bytes(): number {
    return this.#bytes
  }

  /** Whether the reader must be sent as little as possible, because the budget is running out. */
  isCongested(reader: SlowReader): boolean {
    return this.#bytes > this.#bytesMax / 2 && this.#backlogs.has(reader)
  }

  /** Records what is queued for a reader. It may disconnect readers, including this one. */
  update(reader: SlowReader, queuedBytes: number, queuedWrites: number): void {
    const bytes = queuedBytes + queuedWrites * SEND_BUFFERS.writeBytes
    if (queuedBytes <= 0 || bytes <= SEND_BUFFERS.freeBytes) {
      this.remove(reader)
      return
    }
    this.#bytes += bytes - (this.#backlogs.get(reader) ?? 0)
    this.#backlogs.set(reader, bytes)
    while (this.#bytes > this.#bytesMax) this.#disconnectOldest()
  }

  remove(reader: SlowReader): void {
    if (this.#bytes === 0) return
    this.#bytes -= this.#backlogs.get(reader) ?? 0
    this.#backlogs.delete(reader)
    if (this.#bytes === 0) this.#warned = false
  }

  #disconnectOldest(): void {
    if (!this.#warned) this.#telemetry.log('warn', 'send buffer budget reached', { budgetBytes: this.#bytesMax })
    this.#warned = true
    const [oldest] = this.#backlogs.keys()
    this.remove(oldest!)
    this.#telemetry.connectionRejected('slow')
    oldest!.disconnect()
  }
}
