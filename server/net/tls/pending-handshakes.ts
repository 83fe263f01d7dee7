/** Tracks a TLS server's unfinished handshakes and limits their number by evicting the oldest. */
import type { Socket } from 'node:net'
import type { Server, TLSSocket } from 'node:tls'

const remoteKey = ({ remoteAddress, remotePort }: Socket): string => `${remoteAddress} ${remotePort}`

export class PendingHandshakes {
  /** Raw sockets by remote address and port, because a TLS socket does not expose the socket that it wraps. */
  readonly #sockets = new Map<string, Socket>()

  constructor(server: Server, max: () => number) {
    server.prependListener('connection', (socket: Socket) => {
      const name = remoteKey(socket)
      this.#sockets.set(name, socket)
      socket.once('close', () => {
        if (this.#sockets.get(name) === socket) this.#sockets.delete(name)
      })
      if (this.#sockets.size > max()) this.#sockets.values().next().value!.destroy()
    })
    server.on('secureConnection', (socket: TLSSocket) => void this.#sockets.delete(remoteKey(socket)))
  }

  destroyAll(): void {
    for (const socket of this.#sockets.values()) socket.destroy()
  }

  /** The raw socket under a TLS socket whose handshake has not finished. */
  rawSocket(socket: Socket): Socket | undefined {
    return this.#sockets.get(remoteKey(socket))
  }
}
