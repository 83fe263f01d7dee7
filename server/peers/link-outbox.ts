/**
 * The send buffers of one link, with a limit in messages and bytes for each channel. Data counts against the limit
 * until its socket write completes, so a peer that stops reading costs bounded memory. Pure.
 */
import { CHANNEL, type Channel } from '../ports/index.js'
import { type Control, FRAME_HEAD_BYTES, putHead } from './frames.js'
import type { PeerLimits } from './limits.js'

/** Send order: consensus first. */
const PRIORITY: readonly Channel[] = [CHANNEL.raft, CHANNEL.forward, CHANNEL.bulk]

class Lane {
  readonly channel: Channel
  readonly messagesMax: number
  readonly bytesMax: number
  /** Messages before index `next` have been taken. */
  queue: Uint8Array[] = []
  next = 0
  /** Messages that are queued, or taken but not yet settled. */
  messages = 0
  bytes = 0
  /** The messages in the write that is in flight. */
  takenMessages = 0
  takenBytes = 0
  /** A message was rejected, so the sender must be notified when there is space. */
  refused = false

  constructor(channel: Channel, messagesMax: number, bytesMax: number) {
    this.channel = channel
    this.messagesMax = messagesMax
    this.bytesMax = bytesMax
  }
}

export class Outbox {
  readonly #limits: PeerLimits
  readonly #channels: readonly Lane[]
  readonly #control: Control[] = []

  constructor(limits: PeerLimits) {
    this.#limits = limits
    const { raftMessagesMax, raftBytesMax, forwardMessagesMax, forwardBytesMax, bulkMessagesMax, bulkBytesMax } = limits
    const bounds = new Map<Channel, readonly [number, number]>([
      [CHANNEL.raft, [raftMessagesMax, raftBytesMax]],
      [CHANNEL.forward, [forwardMessagesMax, forwardBytesMax]],
      [CHANNEL.bulk, [bulkMessagesMax, bulkBytesMax]],
    ])
    this.#channels = PRIORITY.map((channel) => new Lane(channel, ...bounds.get(channel)!))
  }

  /** Returns false if the channel is full. Throws RangeError if the message exceeds the frame limit. */
  add(channel: Channel, bytes: Uint8Array): boolean {
    if (bytes.length > this.#limits.frameBytesMax) {
      throw new RangeError(`a message has at most ${this.#limits.frameBytesMax} bytes, not ${bytes.length}`)
    }
    const lane = this.#queueFor(channel)
    if (lane.messages + 1 > lane.messagesMax || lane.bytes + bytes.length > lane.bytesMax) {
      lane.refused = true
      return false
    }
    lane.messages++
    lane.bytes += bytes.length
    lane.queue.push(bytes)
    return true
  }

  /** Queues a control frame ahead of all messages. */
  control(kind: Control): void {
    this.#control.push(kind)
  }

  get bytes(): number {
    return this.#channels.reduce((sum, lane) => sum + lane.bytes, 0)
  }

  /** Whether there is nothing left to take. */
  get empty(): boolean {
    return this.#control.length === 0 && this.#channels.every((lane) => lane.next === lane.queue.length)
  }

  /** Returns the next write's buffers: at most `flushBytesMax` plus one message. Call `settle` after the write. */
  take(): Uint8Array[] {
    const out: { kind: Channel | Control; body: Uint8Array }[] = []
    for (const kind of this.#control.splice(0)) out.push({ kind, body: EMPTY })
    let total = 0
    for (const lane of this.#channels) {
      while (lane.next < lane.queue.length && total < this.#limits.flushBytesMax) {
        const body = lane.queue[lane.next++]!
        lane.takenMessages++
        lane.takenBytes += body.length
        total += body.length + FRAME_HEAD_BYTES
        out.push({ kind: lane.channel, body })
      }
      // Release taken messages, in amortized constant time.
      if (lane.next === lane.queue.length || lane.next > 1_024) {
        lane.queue = lane.queue.slice(lane.next)
        lane.next = 0
      }
    }
    return this.#encode(out)
  }

  /** Records that the last write has completed. Returns the channels that rejected a message and are writable again. */
  settle(): readonly Channel[] {
    const roomy: Channel[] = []
    for (const lane of this.#channels) {
      lane.messages -= lane.takenMessages
      lane.bytes -= lane.takenBytes
      lane.takenMessages = 0
      lane.takenBytes = 0
      // Wait until the channel is half empty, or each message that leaves would wake the sender for just one more.
      if (!lane.refused || lane.messages * 2 > lane.messagesMax || lane.bytes * 2 > lane.bytesMax) continue
      lane.refused = false
      roomy.push(lane.channel)
    }
    return roomy
  }

  /** Copies headers and small bodies into one buffer. Large bodies go between slices of it, without a copy. */
  #encode(out: readonly { kind: Channel | Control; body: Uint8Array }[]): Uint8Array[] {
    const { copyBytesMax } = this.#limits
    let shared = 0
    for (const { body } of out) shared += FRAME_HEAD_BYTES + (body.length > copyBytesMax ? 0 : body.length)
    const buffer = Buffer.allocUnsafe(shared)
    const pieces: Uint8Array[] = []
    let from = 0
    let at = 0
    for (const { kind, body } of out) {
      putHead(buffer, at, body.length, kind)
      at += FRAME_HEAD_BYTES
      if (body.length <= copyBytesMax) {
        buffer.set(body, at)
        at += body.length
        continue
      }
      pieces.push(buffer.subarray(from, at), body)
      from = at
    }
    if (at > from) pieces.push(buffer.subarray(from, at))
    return pieces
  }

  #queueFor(channel: Channel): Lane {
    return this.#channels[PRIORITY.indexOf(channel)]!
  }
}

const EMPTY = new Uint8Array(0)
