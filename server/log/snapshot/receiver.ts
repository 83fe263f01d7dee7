/**
 * A member's part of a snapshot's way: chunks in order from the one leader that it began with, acknowledged one by one, staged
 * beside what is live. What is out of order, of an old stream, or not needed is given up, and said so.
 *
 * To check a chunk takes the loop for some milliseconds, and there may be thousands: after each it rests for twice as long as that took, so
 * that the member is never deaf, and takes no more than a third of a processor from whatever serves beside it.
 */
import type { PeerId } from '@leasehold/protocol'
import type { Clock, Telemetry } from '../../ports/index.js'
import type { IncomingSnapshot, SnapshotHead, Store } from '../../storage/index.js'
import { LOG_LIMITS } from '../limits.js'
import { BULK, type Bulk, encodeBulk } from './messages.js'

export interface ReceivingOptions {
  readonly store: Pick<Store, 'receiveSnapshot'>
  readonly telemetry: Telemetry
  readonly clock: Pick<Clock, 'monotonicMs' | 'after'>
  readonly send: (to: PeerId, bytes: Uint8Array) => boolean
  /** Would bring something that is not here. */
  readonly needed: (head: SnapshotHead) => boolean
  /** All of it is there. Rejects where it could not be installed, and the old state stands. */
  readonly install: (incoming: IncomingSnapshot, head: SnapshotHead) => Promise<void>
}

interface Stream {
  readonly from: PeerId
  readonly id: number
  readonly incoming: IncomingSnapshot
  next: number
  installing: boolean
  /** The chunks that have come are taken one after the other. */
  work: Promise<void>
}

export class SnapshotReceiver {
  readonly #options: ReceivingOptions
  #stream: Stream | null = null

  constructor(options: ReceivingOptions) {
    this.#options = options
  }

  chunk(from: PeerId, { stream: id, seq, chunk }: Bulk): void {
    let stream = this.#stream
    if (stream?.installing) return
    if (stream === null || stream.from !== from || stream.id !== id) {
      // The rest of a stream that was given up.
      if (seq !== 0) return
      // Who sends the other one must not wait: a late piece of a deposed leader's may have come in between.
      if (stream !== null) this.#refuse(stream, `another one comes from ${from}`)
      const incoming = this.#options.store.receiveSnapshot()
      stream = { from, id, incoming, next: 0, installing: false, work: Promise.resolve() }
      this.#stream = stream
    }
    if (seq !== stream.next) {
      this.#refuse(stream, `chunk ${seq} after ${stream.next - 1}`)
      return
    }
    stream.next++
    const taking = stream
    stream.work = stream.work
      .then(() => this.#take(taking, seq, chunk))
      .catch((error) => this.#refuse(taking, String(error)))
  }

  linkDown(peer: PeerId): void {
    if (this.#stream?.from === peer && !this.#stream.installing) this.#giveUp()
  }

  close(): void {
    if (this.#stream?.installing !== true) this.#giveUp()
  }

  async #take(stream: Stream, seq: number, chunk: Uint8Array): Promise<void> {
    if (this.#stream !== stream) return
    const { incoming, from, id } = stream
    const { clock } = this.#options
    const startedMs = clock.monotonicMs()
    await incoming.add(chunk)
    if (this.#stream !== stream) return
    const { head } = incoming
    if (head === null || !this.#options.needed(head)) {
      this.#refuse(stream, 'what it brings is here already')
      return
    }
    if (incoming.complete && seq === stream.next - 1) {
      stream.installing = true
      await this.#options.install(incoming, head)
      this.#stream = null
    }
    // Of the last one only now: until then the leader keeps what follows, and notices where a refusal is lost.
    this.#options.send(from, encodeBulk(BULK.taken, id, seq))
    const { snapshotRest, snapshotRestMsMax } = LOG_LIMITS
    const restMs = Math.min(snapshotRest * (clock.monotonicMs() - startedMs), snapshotRestMsMax)
    await new Promise<void>((resolve) => void clock.after(restMs, resolve))
  }

  #refuse(stream: Stream, reason: string): void {
    if (this.#stream !== stream) return
    this.#options.telemetry.log('warn', 'snapshot given up', { from: stream.from, reason })
    this.#options.send(stream.from, encodeBulk(BULK.refused, stream.id, stream.next))
    this.#giveUp()
  }

  #giveUp(): void {
    const stream = this.#stream
    this.#stream = null
    stream?.incoming.abort().catch(() => {})
  }
}
