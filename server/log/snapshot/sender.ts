/**
 * A leader's part of a snapshot's way: sends the state to members whose entries are no longer in the log, a window of chunks at a
 * time, each member its own stream. Whether it was installed the member says through consensus; here only what failed is told. Three
 * things fail, each with its own end: the receiver or the link, after which it is tried again; and the own store, which no repetition mends.
 */

import type { PeerId } from '@leasehold/protocol'
import type { Telemetry } from '../../ports/index.js'
import type { Store } from '../../storage/index.js'
import { LOG_LIMITS } from '../limits.js'
import { BULK, encodeBulk } from './messages.js'

export interface SendingOptions {
  readonly store: Pick<Store, 'snapshot'>
  readonly telemetry: Telemetry
  readonly nowMs: () => number
  /** Resolves once what is applied now is in a durable checkpoint. */
  readonly checkpointed: () => Promise<void>
  /** False where there is no room now. */
  readonly send: (to: PeerId, bytes: Uint8Array) => boolean
  /** The receiver's part, or the link's: it may be tried again. */
  readonly failed: (to: PeerId) => void
  /** This member's own store cannot be read. */
  readonly broken: (error: unknown) => void
}

interface Stream {
  readonly to: PeerId
  readonly id: number
  sent: number
  taken: number
  /** All of it was sent. */
  whole: boolean
  over: boolean
  /** The next chunk is being read: the own store is waited for, not the receiver. */
  reading: boolean
  /** Since anything moved. Gathered in clamped steps: waking up from a pause is nobody's silence. */
  idleMs: number
  wake: () => void
}

export class SnapshotSender {
  readonly #options: SendingOptions
  readonly #streams = new Map<PeerId, Stream>()
  #lastId = 0
  #tickedMs: number

  constructor(options: SendingOptions) {
    this.#options = options
    this.#tickedMs = options.nowMs()
  }

  start(peers: readonly PeerId[]): void {
    for (const to of peers) {
      this.#giveUp(this.#streams.get(to))
      const stream: Stream = {
        to,
        id: ++this.#lastId,
        sent: 0,
        taken: 0,
        whole: false,
        over: false,
        reading: true,
        idleMs: 0,
        wake: () => {},
      }
      this.#streams.set(to, stream)
      // The stream stands: where this member goes on all the same, it is tried again as one that has stalled, seldom.
      this.#run(stream).catch((error) => {
        stream.reading = false
        this.#options.broken(error)
      })
    }
  }

  taken(from: PeerId, id: number, seq: number): void {
    const stream = this.#of(from, id)
    if (stream === null || seq >= stream.sent) return
    stream.taken = Math.max(stream.taken, seq + 1)
    this.#moved(stream)
  }

  /** Also after all of it was taken: it could not be installed. */
  refused(from: PeerId, id: number): void {
    const stream = this.#of(from, id)
    if (stream !== null) this.#fail(stream)
  }

  room(peer: PeerId): void {
    this.#streams.get(peer)?.wake()
  }

  linkDown(peer: PeerId): void {
    this.#giveUp(this.#streams.get(peer))
  }

  /** No longer the leader. */
  stop(): void {
    for (const stream of [...this.#streams.values()]) this.#giveUp(stream)
  }

  tick(): void {
    const nowMs = this.#options.nowMs()
    const gainMs = Math.min(nowMs - this.#tickedMs, LOG_LIMITS.gainMsMax)
    this.#tickedMs = nowMs
    for (const stream of [...this.#streams.values()]) {
      if (stream.whole && stream.taken === stream.sent) continue
      // The last chunk is taken once all is installed.
      const installing = stream.whole && stream.taken === stream.sent - 1
      const { snapshotStallMsMax, snapshotInstallMsMax } = LOG_LIMITS
      stream.idleMs += gainMs
      if (stream.idleMs < (installing ? snapshotInstallMsMax : snapshotStallMsMax)) continue
      if (stream.reading) this.#options.broken(new Error(`a read hangs for ${snapshotStallMsMax / 1_000} s`))
      this.#fail(stream)
    }
  }

  async #run(stream: Stream): Promise<void> {
    const { store, telemetry, checkpointed } = this.#options
    await checkpointed()
    if (stream.over) return
    const snapshot = await store.snapshot()
    try {
      const { index } = snapshot.head
      telemetry.log('info', 'sending a snapshot', { to: stream.to, index })
      for await (const chunk of snapshot.chunks()) {
        stream.reading = false
        if (!(await this.#push(stream, chunk))) return
        stream.reading = true
        stream.idleMs = 0
      }
      stream.reading = false
      stream.whole = true
      while (!stream.over && stream.taken < stream.sent) await this.#next(stream)
      if (!stream.over) telemetry.log('info', 'snapshot sent', { to: stream.to, index, chunks: stream.sent })
    } finally {
      await snapshot.close()
    }
  }

  /** False once the stream is over. */
  async #push(stream: Stream, chunk: Uint8Array): Promise<boolean> {
    const bytes = encodeBulk(BULK.chunk, stream.id, stream.sent, chunk)
    for (;;) {
      if (stream.over) return false
      const open = stream.sent - stream.taken < LOG_LIMITS.snapshotWindow
      if (open && this.#options.send(stream.to, bytes)) {
        stream.sent++
        return true
      }
      await this.#next(stream)
    }
  }

  #next(stream: Stream): Promise<void> {
    return new Promise((resolve) => {
      stream.wake = resolve
    })
  }

  #moved(stream: Stream): void {
    stream.idleMs = 0
    stream.wake()
  }

  #of(peer: PeerId, id: number): Stream | null {
    const stream = this.#streams.get(peer)
    return stream?.id === id ? stream : null
  }

  #fail(stream: Stream): void {
    if (this.#streams.get(stream.to) !== stream) return
    this.#giveUp(stream)
    this.#options.failed(stream.to)
  }

  #giveUp(stream: Stream | undefined): void {
    if (stream === undefined) return
    if (this.#streams.get(stream.to) === stream) this.#streams.delete(stream.to)
    stream.over = true
    stream.wake()
  }
}
