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
import { type Clock, SLOW_CLIENT_LIMITS, SlowClients } from '../../ports/index.js'

export const HANDSHAKE_QUEUE = {
  /** Handshakes started per queue and event-loop iteration. Each takes about 1 ms. */
  batchSize: 8,
  /** The longest that session handshakes yield to arriving connections. */
  yieldMsMax: 100,
  /** Maximum time from accepting a connection to starting its handshake, unless it is kept as a slow client. */
  waitMsMax: LINE_FIRST_WORD_MS,
  /** Bytes read from a queued connection. Reading is the only way to notice that the client has closed it. */
  firstBytesMax: 8_192,
  firstChunksMax: 8,
} as const

interface QueuedConnection {
  readonly socket: Socket
  readonly begin: () => void
}

export class HandshakeQueue {
  readonly #clock: Clock
  readonly #sessions: QueuedConnection[] = []
  readonly #others: QueuedConnection[] = []
  /** Connections that have sent nothing for `waitMsMax`. */
  readonly #silent: SlowClients<Socket>
  /** Whether a connection has arrived since the last iteration. */
  #hasArrivals = false
  #scheduled = false
  #sessionsServedMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
    this.#silent = new SlowClients(clock, SLOW_CLIENT_LIMITS, (socket) => socket.destroy())
  }

  /** Calls `begin` when the handshake may start. The bytes received until then are put back on the socket. */
  enqueue(socket: Socket, begin: () => void): void {
    this.#hasArrivals = true
    let queue: QueuedConnection[] = []
    let chunks: Buffer[] = []
    const end = () => void socket.destroy()
    const stopTimer = this.#clock.after(HANDSHAKE_QUEUE.waitMsMax, () =>
      chunks.length === 0 ? this.#silent.add(socket) : end(),
    )
    const cancelTimer = () => {
      stopTimer()
      this.#silent.delete(socket)
    }
    const onClose = () => {
      cancelTimer()
      const at = queue.indexOf(entry)
      if (at !== -1) queue.splice(at, 1)
    }
    const onData = (bytes: Buffer) => {
      // This is more than a ClientHello, so leave the rest in the kernel.
      if (socket.bytesRead > HANDSHAKE_QUEUE.firstBytesMax || chunks.length >= HANDSHAKE_QUEUE.firstChunksMax)
        socket.pause()
      if (chunks.push(bytes) > 1) return
      queue = bytes.includes(LINE_PROTOCOL) ? this.#sessions : this.#others
      queue.push(entry)
      this.#schedule()
    }
    const entry: QueuedConnection = {
      socket,
      begin: () => {
        cancelTimer()
        socket.pause().off('data', onData).off('end', end).off('close', onClose)
        socket.unshift(Buffer.concat(chunks))
        chunks = []
        begin()
      },
    }
    socket.on('data', onData).on('end', end).on('error', end).on('close', onClose)
  }

  #schedule(): void {
    if (this.#scheduled) return
    this.#scheduled = true
    this.#sessionsServedMs = this.#clock.monotonicMs()
    this.#clock.soon(this.#drain)
  }

  readonly #drain = (): void => {
    const nowMs = this.#clock.monotonicMs()
    startNewest(this.#others)
    if (!this.#hasArrivals || nowMs - this.#sessionsServedMs >= HANDSHAKE_QUEUE.yieldMsMax) {
      this.#sessionsServedMs = nowMs
      startNewest(this.#sessions)
    }
    this.#hasArrivals = false
    this.#scheduled = this.#sessions.length + this.#others.length > 0
    if (this.#scheduled) this.#clock.soon(this.#drain)
  }
}

function startNewest(queue: QueuedConnection[]): void {
  for (const { socket, begin } of queue.splice(-HANDSHAKE_QUEUE.batchSize)) if (!socket.destroyed) begin()
}
