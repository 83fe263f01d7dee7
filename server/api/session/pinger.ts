/**
 * Pings every connection, and more often those that wait in a queue. Silence may mean a dead client or a blocked event
 * loop, so it first costs a session only its waiters, which would delay others. The connection, on which the client
 * renews its leases, is closed much later. Time in which the member does not read from it does not count.
 */
import { type Clock, type SlowClientLimits, SlowClients } from '../../ports/index.js'
import type { Session } from './session.js'

/** A connection is silent once this many pings in a row are unanswered. */
const PINGS_MAX = 2

export interface PingLimits extends SlowClientLimits {
  readonly pingMs: number
  readonly waitingPingMs: number
}

export interface PingedSocket {
  readonly isPaused: boolean
  ping(): void
  terminate(): void
}

interface Peer {
  readonly session: Pick<Session, 'hasWaiters' | 'dropWaiters'>
  /** The unanswered pings of each kind. */
  pings: number
  waitingPings: number
}

export class Pinger {
  readonly #peers = new Map<PingedSocket, Peer>()
  readonly #silent: SlowClients<PingedSocket>
  readonly #clock: Clock
  readonly #stopTimers: readonly (() => void)[]
  #onEmpty: () => void = () => {}

  constructor(clock: Clock, limits: PingLimits) {
    this.#clock = clock
    this.#silent = new SlowClients(clock, limits, (socket) => socket.terminate())
    this.#stopTimers = [
      clock.every(limits.pingMs, () => this.#pingAll()),
      clock.every(limits.waitingPingMs, () => this.#pingWaiters()),
    ]
  }

  add(socket: PingedSocket, session: Peer['session']): void {
    this.#peers.set(socket, { session, pings: 0, waitingPings: 0 })
  }

  /** Call for every message and pong. */
  markAlive(socket: PingedSocket): void {
    const peer = this.#peers.get(socket)
    if (peer === undefined) return
    if (peer.pings > PINGS_MAX) this.#silent.delete(socket)
    peer.pings = 0
    peer.waitingPings = 0
  }

  remove(socket: PingedSocket): void {
    this.#peers.delete(socket)
    this.#silent.delete(socket)
    if (this.#peers.size === 0) this.#onEmpty()
  }

  /** Resolves when all connections have closed. Terminates those still open after `graceMs`. */
  close(graceMs: number): Promise<void> {
    for (const stop of this.#stopTimers) stop()
    return new Promise((resolve) => {
      if (this.#peers.size === 0) {
        resolve()
        return
      }
      const cancelTimer = this.#clock.after(graceMs, () => {
        for (const socket of this.#peers.keys()) socket.terminate()
      })
      this.#onEmpty = () => {
        cancelTimer()
        resolve()
      }
    })
  }

  /** A silent connection is still pinged, so that TCP notices if its host is gone. */
  #pingAll(): void {
    for (const [socket, peer] of this.#peers) {
      socket.ping()
      if (peer.pings++ >= PINGS_MAX && !socket.isPaused) this.#silent.add(socket)
    }
  }

  #pingWaiters(): void {
    for (const [socket, peer] of this.#peers) {
      if (!peer.session.hasWaiters) continue
      if (peer.waitingPings++ >= PINGS_MAX && !socket.isPaused) peer.session.dropWaiters()
      else socket.ping()
    }
  }
}
