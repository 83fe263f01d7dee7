/**
 * Sends snapshots to members whose next entries have been trimmed from the log. Each member has its own stream, with a
 * window of chunks in flight. The receiver reports success through Raft, so this class reports only failures: of the
 * receiver or the link, which are retried, and of the local store, which a retry cannot fix.
 */

import type { PeerId } from '@leasehold/protocol'
import type { Clock, Telemetry } from '../../../ports/index.js'
import type { Store } from '../../../storage/index.js'
import { LOG_LIMITS } from '../../limits.js'
import { BULK, encodeBulk } from './messages.js'

export interface SnapshotSenderDeps {
  readonly store: Pick<Store, 'snapshot'>
  readonly telemetry: Telemetry
  readonly clock: Pick<Clock, 'monotonicMs'>
  /** Resolves once the currently applied state is in a durable checkpoint. */
  readonly checkpoint: () => Promise<void>
  /** Returns false if the link is down or its buffer is full. */
  readonly send: (to: PeerId, bytes: Uint8Array) => boolean
  /** The receiver or the link failed. The transfer may be retried. */
  readonly failed: (to: PeerId) => void
  /** The local store cannot be read. */
  readonly onCorruption: (error: unknown) => void
}

interface Stream {
  readonly to: PeerId
  readonly id: number
  sent: number
  acked: number
  /** Every chunk has been sent. */
  allSent: boolean
  aborted: boolean
  /** The stream is waiting for the local store, not for the receiver. */
  reading: boolean
  /** Time without progress. Each tick's share is capped, so that a pause of this process does not count as a stall. */
  idleMs: number
  wake: () => void
}

export class SnapshotSender {
  readonly #deps: SnapshotSenderDeps
  readonly #streams = new Map<PeerId, Stream>()
  #lastId = 0
  #tickedMs: number

  constructor(deps: SnapshotSenderDeps) {
    this.#deps = deps
    this.#tickedMs = deps.clock.monotonicMs()
  }

  /** Starts a transfer to each peer, and aborts any earlier one to it. */
  start(peers: readonly PeerId[]): void {
    for (const to of peers) {
      this.#abort(this.#streams.get(to))
      const stream: Stream = {
        to,
        id: ++this.#lastId,
        sent: 0,
        acked: 0,
        allSent: false,
        aborted: false,
        reading: true,
        idleMs: 0,
        wake: () => {},
      }
      this.#streams.set(to, stream)
      // Keep the stream registered: if this member stays up, the stall timeout retries it at a low rate.
      this.#run(stream).catch((error) => {
        stream.reading = false
        this.#deps.onCorruption(error)
      })
    }
  }

  onAck(from: PeerId, id: number, seq: number): void {
    const stream = this.#findStream(from, id)
    if (stream === null || seq >= stream.sent) return
    stream.acked = Math.max(stream.acked, seq + 1)
    this.#onProgress(stream)
  }

  /** The receiver rejected the stream. This can follow the last chunk, if the installation failed. */
  onReject(from: PeerId, id: number): void {
    const stream = this.#findStream(from, id)
    if (stream !== null) this.#fail(stream)
  }

  onWritable(peer: PeerId): void {
    this.#streams.get(peer)?.wake()
  }

  linkDown(peer: PeerId): void {
    this.#abort(this.#streams.get(peer))
  }

  /** Aborts all streams. Called when this member is no longer the leader. */
  stop(): void {
    for (const stream of [...this.#streams.values()]) this.#abort(stream)
  }

  tick(): void {
    const nowMs = this.#deps.clock.monotonicMs()
    const elapsedMs = Math.min(nowMs - this.#tickedMs, LOG_LIMITS.tickElapsedMsMax)
    this.#tickedMs = nowMs
    for (const stream of [...this.#streams.values()]) {
      if (stream.allSent && stream.acked === stream.sent) continue
      // The last chunk is acknowledged only after the installation.
      const installing = stream.allSent && stream.acked === stream.sent - 1
      const { snapshotStallMsMax, snapshotInstallMsMax } = LOG_LIMITS
      stream.idleMs += elapsedMs
      if (stream.idleMs < (installing ? snapshotInstallMsMax : snapshotStallMsMax)) continue
      if (stream.reading) this.#deps.onCorruption(new Error(`a snapshot read hung for ${snapshotStallMsMax / 1_000} s`))
      this.#fail(stream)
    }
  }

  async #run(stream: Stream): Promise<void> {
    const { store, telemetry, checkpoint } = this.#deps
    await checkpoint()
    if (stream.aborted) return
    const snapshot = await store.snapshot()
    try {
      const { index } = snapshot.head
      telemetry.log('info', 'sending a snapshot', { to: stream.to, index })
      for await (const chunk of snapshot.chunks()) {
        stream.reading = false
        if (!(await this.#sendChunk(stream, chunk))) return
        stream.reading = true
        stream.idleMs = 0
      }
      stream.reading = false
      stream.allSent = true
      while (!stream.aborted && stream.acked < stream.sent) await this.#waitForWake(stream)
      if (!stream.aborted) telemetry.log('info', 'snapshot sent', { to: stream.to, index, chunks: stream.sent })
    } finally {
      await snapshot.close()
    }
  }

  /** Sends a chunk as soon as the window and the link allow it. Returns false if the stream was aborted. */
  async #sendChunk(stream: Stream, chunk: Uint8Array): Promise<boolean> {
    const bytes = encodeBulk(BULK.chunk, stream.id, stream.sent, chunk)
    for (;;) {
      if (stream.aborted) return false
      const open = stream.sent - stream.acked < LOG_LIMITS.snapshotWindow
      if (open && this.#deps.send(stream.to, bytes)) {
        stream.sent++
        return true
      }
      await this.#waitForWake(stream)
    }
  }

  #waitForWake(stream: Stream): Promise<void> {
    return new Promise((resolve) => {
      stream.wake = resolve
    })
  }

  #onProgress(stream: Stream): void {
    stream.idleMs = 0
    stream.wake()
  }

  #findStream(peer: PeerId, id: number): Stream | null {
    const stream = this.#streams.get(peer)
    return stream?.id === id ? stream : null
  }

  #fail(stream: Stream): void {
    if (this.#streams.get(stream.to) !== stream) return
    this.#abort(stream)
    this.#deps.failed(stream.to)
  }

  #abort(stream: Stream | undefined): void {
    if (stream === undefined) return
    if (this.#streams.get(stream.to) === stream) this.#streams.delete(stream.to)
    stream.aborted = true
    stream.wake()
  }
}
