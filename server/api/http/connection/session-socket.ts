/** The session module's `Socket` over a WebSocket connection. */
import type { Writable } from 'node:stream'
import type { WebSocket } from 'ws'
import type { Socket } from '../../session/index.js'
import { SMALL_MESSAGE_BYTES_MAX, smallMessage } from './small-message.js'

const NO_BYTES = Buffer.alloc(0)

/** A class, because V8 gives each object literal with getters a shape of its own, and then cannot optimize their use. */
export class SessionSocket implements Socket {
  readonly #socket: WebSocket
  readonly #stream: Writable
  /** A write through TLS never completes at once. */
  readonly #isTls: boolean
  readonly #written: () => void
  bufferedMessages = 0

  /** `stream` is the connection under `socket`. Without compression `ws` queues nothing, so both may write to it. */
  constructor(socket: WebSocket, stream: Writable, drained: () => void) {
    this.#socket = socket
    this.#stream = stream
    this.#isTls = 'encrypted' in stream
    this.#written = () => {
      this.bufferedMessages--
      drained()
    }
  }

  get bufferedBytes(): number {
    return this.#socket.bufferedAmount
  }

  send(bytes: Uint8Array, onSent?: () => void): void {
    const stream = this.#stream
    const isSmall = bytes.length <= SMALL_MESSAGE_BYTES_MAX && this.#socket.readyState === this.#socket.OPEN
    const willWait = stream.writableLength > 0
    if (!isSmall) this.#socket.send(bytes, { binary: true, compress: false }, this.#whenWritten(onSent))
    else if (willWait || this.#isTls || onSent !== undefined)
      stream.write(smallMessage(bytes, willWait), this.#whenWritten(onSent))
    else {
      // The kernel usually takes it at once, and a callback would then cost a pass through Node's task queue.
      stream.write(smallMessage(bytes, false))
      if (stream.writableLength > 0) stream.write(NO_BYTES, this.#whenWritten(undefined))
    }
  }

  close(code: number, reason: string): void {
    this.#socket.close(code, reason.slice(0, 120))
  }

  drop(): void {
    this.#socket.terminate()
  }

  pause(): void {
    this.#socket.pause()
  }

  resume(): void {
    this.#socket.resume()
  }

  /** Counts a message as buffered until the returned callback is called. */
  #whenWritten(onSent: (() => void) | undefined): (error?: Error | null) => void {
    this.bufferedMessages++
    if (onSent === undefined) return this.#written
    return (error) => {
      if (!error) onSent()
      this.#written()
    }
  }
}
