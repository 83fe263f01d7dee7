/**
 * Framing on an established link: `u32 length, u8 kind`, then the payload. Kinds 1 to 3 are the channels, with one
 * message per frame. The reader accepts arbitrary chunks and buffers at most one frame.
 */
import { CHANNEL, type Channel } from '../../ports/index.js'

export const FRAME_HEADER_BYTES = 5

export const CONTROL = {
  /** The dialer's first frame. It has accepted the welcome, so the link is established. */
  go: 16,
  /** Keepalive. */
  ping: 17,
} as const
export type Control = (typeof CONTROL)[keyof typeof CONTROL]

const KINDS: ReadonlySet<number> = new Set([...Object.values(CHANNEL), ...Object.values(CONTROL)])
const CHANNELS: ReadonlySet<number> = new Set(Object.values(CHANNEL))

export const isChannel = (kind: Channel | Control): kind is Channel => CHANNELS.has(kind)

export function writeFrameHeader(bytes: Uint8Array, at: number, length: number, kind: Channel | Control): void {
  bytes[at] = length >>> 24
  bytes[at + 1] = length >>> 16
  bytes[at + 2] = length >>> 8
  bytes[at + 3] = length
  bytes[at + 4] = kind
}

export class FrameError extends Error {
  override readonly name = 'FrameError'
}

export class FrameReader {
  readonly #frameBytesMax: number
  readonly #onFrame: (kind: Channel | Control, bytes: Uint8Array) => void
  /** The incomplete frame: first a buffer for the header, then, once the length is known, one for the whole frame. */
  #frame: Uint8Array
  #bufferedBytes = 0
  #stopped = false

  constructor(frameBytesMax: number, onFrame: (kind: Channel | Control, bytes: Uint8Array) => void) {
    this.#frameBytesMax = frameBytesMax
    this.#onFrame = onFrame
    this.#frame = new Uint8Array(FRAME_HEADER_BYTES)
  }

  /** Delivers no more frames, not even the rest of the current chunk. */
  stop(): void {
    this.#stopped = true
  }

  /** Frames that lie wholly in `chunk` are delivered as views of it. A FrameError leaves the reader unusable. */
  push(chunk: Uint8Array): void {
    let at = 0
    while (at < chunk.length && !this.#stopped) {
      if (this.#bufferedBytes === 0) at = this.#readWholeFrames(chunk, at)
      if (at === chunk.length || this.#stopped) return
      const count = Math.min(this.#frame.length - this.#bufferedBytes, chunk.length - at)
      this.#frame.set(chunk.subarray(at, at + count), this.#bufferedBytes)
      this.#bufferedBytes += count
      at += count
      if (this.#bufferedBytes === this.#frame.length) this.#onBufferFull()
    }
  }

  /** Delivers the complete frames that start at `from`. Returns the offset after them. */
  #readWholeFrames(bytes: Uint8Array, from: number): number {
    let at = from
    while (!this.#stopped && bytes.length - at >= FRAME_HEADER_BYTES) {
      const end = at + FRAME_HEADER_BYTES + this.#readLength(bytes, at)
      if (end > bytes.length) break
      this.#onFrame(bytes[at + 4] as Channel | Control, bytes.subarray(at + FRAME_HEADER_BYTES, end))
      at = end
    }
    return at
  }

  #onBufferFull(): void {
    const frame = this.#frame
    const total = FRAME_HEADER_BYTES + this.#readLength(frame, 0)
    if (frame.length < total) {
      this.#frame = new Uint8Array(total)
      this.#frame.set(frame)
      return
    }
    this.#frame = new Uint8Array(FRAME_HEADER_BYTES)
    this.#bufferedBytes = 0
    this.#onFrame(frame[4] as Channel | Control, frame.subarray(FRAME_HEADER_BYTES))
  }

  #readLength(bytes: Uint8Array, at: number): number {
    const length = ((bytes[at]! << 24) | (bytes[at + 1]! << 16) | (bytes[at + 2]! << 8) | bytes[at + 3]!) >>> 0
    if (length > this.#frameBytesMax) throw new FrameError(`announced an oversized frame of ${length} bytes`)
    if (!KINDS.has(bytes[at + 4]!)) throw new FrameError(`sent a frame of unknown kind ${bytes[at + 4]}`)
    return length
  }
}
