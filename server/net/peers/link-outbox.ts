/**
 * The send buffers of one link, with a limit in messages and bytes for each channel. Data counts against the limit
 * until its socket write completes, so a peer that stops reading costs bounded memory. Pure.
 */
import { CHANNEL, type Channel } from '../../ports/index.js'
import { type Control, FRAME_HEADER_BYTES, writeFrameHeader } from './frames.js'
import type { PeerLimits } from './limits.js'

/** Send order: consensus first. */
const PRIORITY: readonly Channel[] = [CHANNEL.raft, CHANNEL.forward, CHANNEL.bulk]

class ChannelBuffer {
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
  blocked = false

  constructor(channel: Channel, messagesMax: number, bytesMax: number) {
    this.channel = channel
    this.messagesMax = messagesMax
    this.bytesMax = bytesMax
  }

  /** Counts a message as part of the next write, and returns the size of its frame. */
  countTaken(body: Uint8Array): number {
    this.takenMessages++
    this.takenBytes += body.length
    return body.length + FRAME_HEADER_BYTES
  }
}

export class LinkOutbox {
  readonly #limits: PeerLimits
  readonly #channels: readonly ChannelBuffer[]
  readonly #control: Control[] = []
  /** Messages that were queued before a barrier, in send order. */
  readonly #ahead: { readonly state: ChannelBuffer; readonly body: Uint8Array }[] = []

  constructor(limits: PeerLimits) {
    this.#limits = limits
    // In the order of PRIORITY.
    this.#channels = [
      new ChannelBuffer(CHANNEL.raft, limits.raftMessagesMax, limits.raftBytesMax),
      new ChannelBuffer(CHANNEL.forward, limits.forwardMessagesMax, limits.forwardBytesMax),
      new ChannelBuffer(CHANNEL.bulk, limits.bulkMessagesMax, limits.bulkBytesMax),
    ]
  }

  /** Returns false if the channel is full. Throws RangeError if the message exceeds the frame limit. */
  add(channel: Channel, bytes: Uint8Array): boolean {
    if (bytes.length > this.#limits.frameBytesMax) {
      throw new RangeError(`a message has at most ${this.#limits.frameBytesMax} bytes, not ${bytes.length}`)
    }
    const state = this.#queueFor(channel)
    if (state.messages + 1 > state.messagesMax || state.bytes + bytes.length > state.bytesMax) {
      state.blocked = true
      return false
    }
    state.messages++
    state.bytes += bytes.length
    state.queue.push(bytes)
    return true
  }

  /** Queues a control frame ahead of all messages. */
  control(kind: Control): void {
    this.#control.push(kind)
  }

  /** Sends the queued messages, except bulk ones, before any that are added later, whatever their priority. */
  barrier(): void {
    for (const state of this.#channels) {
      if (state.channel === CHANNEL.bulk) continue
      for (const body of state.queue.splice(state.next)) this.#ahead.push({ state, body })
    }
  }

  get bytes(): number {
    return this.#channels.reduce((sum, state) => sum + state.bytes, 0)
  }

  /** Whether there is nothing left to take. */
  get empty(): boolean {
    if (this.#control.length + this.#ahead.length > 0) return false
    return this.#channels.every((state) => state.next === state.queue.length)
  }

  /** Returns the next write's buffers: at most `flushBytesMax` plus one message. Call `settle` after the write. */
  take(): Uint8Array[] {
    const out: { kind: Channel | Control; body: Uint8Array }[] = []
    for (const kind of this.#control.splice(0)) out.push({ kind, body: EMPTY })
    let total = 0
    while (this.#ahead.length > 0 && total < this.#limits.flushBytesMax) {
      const { state, body } = this.#ahead.shift()!
      total += state.countTaken(body)
      out.push({ kind: state.channel, body })
    }
    for (const state of this.#channels) {
      while (state.next < state.queue.length && total < this.#limits.flushBytesMax) {
        const body = state.queue[state.next++]!
        total += state.countTaken(body)
        out.push({ kind: state.channel, body })
      }
      // Release taken messages, in amortized constant time.
      if (state.next === state.queue.length || state.next > 1_024) {
        state.queue = state.queue.slice(state.next)
        state.next = 0
      }
    }
    return this.#encode(out)
  }

  /** Records that the last write has completed. Returns the channels that rejected a message and are writable again. */
  settle(): readonly Channel[] {
    const writable: Channel[] = []
    for (const state of this.#channels) {
      state.messages -= state.takenMessages
      state.bytes -= state.takenBytes
      state.takenMessages = 0
      state.takenBytes = 0
      // Wait until the channel is half empty, or each message that leaves would wake the sender for just one more.
      if (!state.blocked || state.messages * 2 > state.messagesMax || state.bytes * 2 > state.bytesMax) continue
      state.blocked = false
      writable.push(state.channel)
    }
    return writable
  }

  /** Copies headers and small bodies into one buffer. Large bodies go between slices of it, without a copy. */
  #encode(out: readonly { kind: Channel | Control; body: Uint8Array }[]): Uint8Array[] {
    const { copyBytesMax } = this.#limits
    let shared = 0
    for (const { body } of out) shared += FRAME_HEADER_BYTES + (body.length > copyBytesMax ? 0 : body.length)
    const buffer = Buffer.allocUnsafe(shared)
    const pieces: Uint8Array[] = []
    let from = 0
    let at = 0
    for (const { kind, body } of out) {
      writeFrameHeader(buffer, at, body.length, kind)
      at += FRAME_HEADER_BYTES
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

  #queueFor(channel: Channel): ChannelBuffer {
    return this.#channels[PRIORITY.indexOf(channel)]!
  }
}

const EMPTY = new Uint8Array(0)
