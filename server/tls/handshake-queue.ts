/**
 * Queues TLS handshakes during a connection storm. Accepting is cheap and a handshake is not. Node accepts one
 * connection per event-loop iteration, so handshakes yield while connections keep arriving: those still in the kernel's
 * backlog cannot be prioritized.
 *
 * Session clients identify themselves by ALPN in their first bytes and get a queue of their own, so that health probes
 * do not wait behind them. Both queues are LIFO, because a client cannot be asked to wait before its handshake and the
 * oldest are about to time out. No handshake is started for a connection that is known to be closed.
 */
import type { Socket } from 'node:net'
import { LINE_FIRST_WORD_MS, LINE_PROTOCOL } from '@leasehold/protocol'
import type { Clock } from '../ports/index.js'

export const HANDSHAKE_LINE = {
  /** Handshakes started per queue and event-loop iteration. Each takes about 1 ms. */
  perTurn: 8,
  /** The longest that session handshakes yield to arriving connections. */
  standBackMs: 100,
  /** Maximum time from accepting a connection to starting its handshake. */
  waitMsMax: LINE_FIRST_WORD_MS,
  /** Bytes read from a queued connection. Reading is the only way to notice that the client has closed it. */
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
  /** Whether a connection has arrived since the last iteration. */
  #hasArrivals = false
  #scheduled = false
  #sessionsServedMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Calls `begin` when the handshake may start. The bytes received until then are put back on the socket. */
  enter(socket: Socket, begin: () => void): void {
    this.#hasArrivals = true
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
      // This is more than a ClientHello, so leave the rest in the kernel.
      if (socket.bytesRead > HANDSHAKE_LINE.firstBytesMax || first.length >= HANDSHAKE_LINE.firstPiecesMax)
        socket.pause()
      if (first.push(bytes) > 1) return
      line = bytes.includes(LINE_PROTOCOL) ? this.#sessions : this.#others
      line.push(one)
      this.#schedule()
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

  #schedule(): void {
    if (this.#scheduled) return
    this.#scheduled = true
    this.#sessionsServedMs = this.#clock.monotonicMs()
    this.#clock.soon(this.#drain)
  }

  readonly #drain = (): void => {
    const nowMs = this.#clock.monotonicMs()
    serve(this.#others)
    if (!this.#hasArrivals || nowMs - this.#sessionsServedMs >= HANDSHAKE_LINE.standBackMs) {
      this.#sessionsServedMs = nowMs
      serve(this.#sessions)
    }
    this.#hasArrivals = false
    this.#scheduled = this.#sessions.length + this.#others.length > 0
    if (this.#scheduled) this.#clock.soon(this.#drain)
  }
}

function serve(line: Waiting[]): void {
  for (const { socket, begin } of line.splice(-HANDSHAKE_LINE.perTurn)) if (!socket.destroyed) begin()
}
