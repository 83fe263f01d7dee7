/**
 * Receives one snapshot at a time: stages its chunks in order, next to the live state, and acknowledges each. A stream
 * that is out of order, superseded or not needed is rejected.
 *
 * Verifying a chunk blocks the event loop for a few milliseconds, and there may be thousands. After each, the receiver
 * sleeps for twice as long as it worked, so the member stays responsive and uses at most a third of a CPU.
 */
import type { PeerId } from '@leasehold/protocol'
import type { Clock, Telemetry } from '../../../ports/index.js'
import type { IncomingSnapshot, SnapshotHead, Store } from '../../../storage/index.js'
import { LOG_LIMITS } from '../../limits.js'
import { BULK, type BulkMessage, encodeBulk } from './messages.js'

export interface SnapshotReceiverDeps {
  readonly store: Pick<Store, 'receiveSnapshot'>
  readonly telemetry: Telemetry
  readonly clock: Pick<Clock, 'monotonicMs' | 'after'>
  readonly send: (to: PeerId, bytes: Uint8Array) => boolean
  /** Whether the snapshot has anything that this member lacks. */
  readonly isNeeded: (head: SnapshotHead) => boolean
  /** Installs a complete snapshot. If it rejects, the old state remains. */
  readonly install: (incoming: IncomingSnapshot, head: SnapshotHead) => Promise<void>
}

interface Stream {
  readonly from: PeerId
  readonly id: number
  readonly incoming: IncomingSnapshot
  next: number
  installing: boolean
  /** Serializes the processing of chunks. */
  work: Promise<void>
}

export class SnapshotReceiver {
  readonly #deps: SnapshotReceiverDeps
  #stream: Stream | null = null

  constructor(deps: SnapshotReceiverDeps) {
    this.#deps = deps
  }

  onChunk(from: PeerId, { stream: id, seq, chunk }: BulkMessage): void {
    let stream = this.#stream
    if (stream?.installing) return
    if (stream === null || stream.from !== from || stream.id !== id) {
      // A leftover chunk of an aborted stream.
      if (seq !== 0) return
      // Reject the old stream so that its sender retries: the new one may be a delayed chunk from a deposed leader.
      if (stream !== null) this.#reject(stream, `superseded by a snapshot from ${from}`)
      const incoming = this.#deps.store.receiveSnapshot()
      stream = { from, id, incoming, next: 0, installing: false, work: Promise.resolve() }
      this.#stream = stream
    }
    if (seq !== stream.next) {
      this.#reject(stream, `chunk ${seq} after ${stream.next - 1}`)
      return
    }
    stream.next++
    const current = stream
    stream.work = stream.work
      .then(() => this.#processChunk(current, seq, chunk))
      .catch((error) => this.#reject(current, String(error)))
  }

  linkDown(peer: PeerId): void {
    if (this.#stream?.from === peer && !this.#stream.installing) this.#abort()
  }

  close(): void {
    if (this.#stream?.installing !== true) this.#abort()
  }

  async #processChunk(stream: Stream, seq: number, chunk: Uint8Array): Promise<void> {
    if (this.#stream !== stream) return
    const { incoming, from, id } = stream
    const { clock } = this.#deps
    const startedMs = clock.monotonicMs()
    await incoming.add(chunk)
    if (this.#stream !== stream) return
    const { head } = incoming
    if (head === null || !this.#deps.isNeeded(head)) {
      this.#reject(stream, 'this member already has its contents')
      return
    }
    if (incoming.complete && seq === stream.next - 1) {
      stream.installing = true
      await this.#deps.install(incoming, head)
      this.#stream = null
    }
    // The last ack follows the install. Until then the leader keeps later entries and can detect a lost rejection.
    this.#deps.send(from, encodeBulk(BULK.ack, id, seq))
    const { snapshotPauseFactor, snapshotPauseMsMax } = LOG_LIMITS
    const pauseMs = Math.min(snapshotPauseFactor * (clock.monotonicMs() - startedMs), snapshotPauseMsMax)
    await new Promise<void>((resolve) => void clock.after(pauseMs, resolve))
  }

  #reject(stream: Stream, reason: string): void {
    if (this.#stream !== stream) return
    this.#deps.telemetry.log('warn', 'snapshot aborted', { from: stream.from, reason })
    this.#deps.send(stream.from, encodeBulk(BULK.reject, stream.id, stream.next))
    this.#abort()
  }

  #abort(): void {
    const stream = this.#stream
    this.#stream = null
    stream?.incoming.abort().catch(() => {})
  }
}
