/**
 * Where connections wait for their handshake when thousands come at once. Taking a connection is cheap, and a handshake is not. Node takes one
 * connection in a turn of its loop, so handshakes stand back while more are coming: in the system's queue nobody could be told from anybody else.
 *
 * Those who want a session say so in their first bytes, and have a line of their own: a supervisor's question does not wait for them. The newest go
 * first, since nobody can be told to wait before his handshake, and the oldest are about to give up.
 * Must never begin a handshake with one who is known to have left.
 */
import type { Socket } from 'node:net'
import { LINE_FIRST_WORD_MS, LINE_PROTOCOL } from '@leasehold/protocol'
import type { Clock } from '../ports/index.js'

export const HANDSHAKE_LINE = {
  /** Of each line so many begin in a turn: a millisecond each. */
  perTurn: 8,
  /** For so long at a time they stand back for connections that are coming. */
  standBackMs: 100,
  /** From the connection to the beginning of its handshake. */
  waitMsMax: LINE_FIRST_WORD_MS,
  /** So much is read of one who waits: only by reading is it seen that he leaves. */
  firstBytesMax: 8_192,
  firstPiecesMax: 8,
} as const

interface Waiting {
  readonly socket: Socket
  readonly begin: () => void
}

export class HandshakeLine {
  readonly #clock: Clock
  readonly #sessions: Waiting[] = []
  readonly #others: Waiting[] = []
  /** A connection came since the last turn. */
  #coming = false
  #turning = false
  #servedMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** `begin` is called when its turn has come. What it has sent until then is still there to be read. */
  enter(socket: Socket, begin: () => void): void {
    this.#coming = true
    let line: Waiting[] = []
    let first: Buffer[] = []
    const end = () => void socket.destroy()
    const disarm = this.#clock.after(HANDSHAKE_LINE.waitMsMax, end)
    const left = () => {
      disarm()
      const at = line.indexOf(one)
      if (at !== -1) line.splice(at, 1)
    }
    const heard = (bytes: Buffer) => {
      // More than a greeting: the rest stays with the system.
      if (socket.bytesRead > HANDSHAKE_LINE.firstBytesMax || first.length >= HANDSHAKE_LINE.firstPiecesMax)
        socket.pause()
      if (first.push(bytes) > 1) return
      line = bytes.includes(LINE_PROTOCOL) ? this.#sessions : this.#others
      line.push(one)
      this.#wake()
    }
    const one: Waiting = {
      socket,
      begin: () => {
        disarm()
        socket.pause().off('data', heard).off('end', end).off('close', left)
        socket.unshift(Buffer.concat(first))
        first = []
        begin()
      },
    }
    socket.on('data', heard).on('end', end).on('error', end).on('close', left)
  }

  #wake(): void {
    if (this.#turning) return
    this.#turning = true
    this.#servedMs = this.#clock.monotonicMs()
    this.#clock.soon(this.#turn)
  }

  readonly #turn = (): void => {
    const nowMs = this.#clock.monotonicMs()
    serve(this.#others)
    if (!this.#coming || nowMs - this.#servedMs >= HANDSHAKE_LINE.standBackMs) {
      this.#servedMs = nowMs
      serve(this.#sessions)
    }
    this.#coming = false
    this.#turning = this.#sessions.length + this.#others.length > 0
    if (this.#turning) this.#clock.soon(this.#turn)
  }
}

function serve(line: Waiting[]): void {
  for (const { socket, begin } of line.splice(-HANDSHAKE_LINE.perTurn)) if (!socket.destroyed) begin()
}
