/** In-memory sockets without latency, so that the real peer listener and links can run on a virtual clock. */
import { EventEmitter } from 'node:events'
import type { Server, Socket } from 'node:net'
import type { Sockets } from '@leasehold/server/peers'

/** The part of `net.Socket` that the peers module uses. */
class MemorySocket extends EventEmitter {
  readonly host: string
  readonly #network: MemoryNetwork
  other: MemorySocket | null = null
  destroyed = false

  constructor(network: MemoryNetwork, host: string) {
    super()
    this.#network = network
    this.host = host
  }

  write(bytes: Uint8Array, written?: () => void): boolean {
    const copy = Buffer.from(bytes)
    this.#toOther((other) => other.emit('data', copy))
    if (written !== undefined) queueMicrotask(written)
    return true
  }
  end(bytes?: Uint8Array): void {
    if (bytes !== undefined) this.write(bytes)
    this.destroy()
  }
  destroy(error?: Error): void {
    if (this.destroyed) return
    this.#toOther((other) => other.destroy())
    this.destroyed = true
    queueMicrotask(() => {
      if (error !== undefined) this.emit('error', error)
      this.emit('close')
    })
  }
  unref(): void {}
  resume(): void {}
  cork(): void {}
  uncork(): void {}
  setNoDelay(): void {}

  #toOther(deliver: (other: MemorySocket) => void): void {
    const { other } = this
    if (other === null || this.destroyed || !this.#network.reaches(this.host, other.host)) return
    queueMicrotask(() => other.destroyed || deliver(other))
  }
}

export class MemoryNetwork {
  /** Hosts whose packets are dropped, in both directions. */
  readonly isolated = new Set<string>()
  readonly #listeners = new Map<string, (socket: Socket) => void>()
  readonly #sockets = new Map<string, MemorySocket[]>()

  reaches(from: string, to: string): boolean {
    return !this.isolated.has(from) && !this.isolated.has(to)
  }

  /** The sockets of one process. A host has one port. */
  socketsOf(host: string): Sockets {
    return {
      ready: 'connect',
      dial: (address) => this.#dial(host, address.host) as unknown as Socket,
      server: (accept) =>
        Object.assign(new EventEmitter(), {
          listen: (_address: unknown, listening: () => void) => {
            this.#listeners.set(host, accept)
            listening()
          },
          close: (closed: () => void) => {
            this.#listeners.delete(host)
            closed()
          },
          ref() {},
          unref() {},
        }) as unknown as Server,
      verifyPeer: () => null,
      explain: (error) => error,
    }
  }

  /** Closes all of the host's sockets, as when its process exits. */
  reset(host: string): void {
    this.#listeners.delete(host)
    for (const socket of this.#sockets.get(host) ?? []) socket.removeAllListeners().destroy()
    this.#sockets.delete(host)
  }

  #open(host: string): MemorySocket {
    const socket = new MemorySocket(this, host)
    this.#sockets.set(host, [...(this.#sockets.get(host) ?? []).filter(({ destroyed }) => !destroyed), socket])
    return socket
  }

  #dial(from: string, to: string): MemorySocket {
    const near = this.#open(from)
    queueMicrotask(() => {
      if (near.destroyed || !this.reaches(from, to)) return
      const accept = this.#listeners.get(to)
      if (accept === undefined) return near.destroy(new Error('ECONNREFUSED'))
      const far = this.#open(to)
      near.other = far
      far.other = near
      accept(far as unknown as Socket)
      near.emit('connect')
    })
    return near
  }
}
