/** Bounds the connections of a TLS server that have not shown yet that they can speak. Whoever has taken longest makes way. */
import type { Socket } from 'node:net'
import type { Server, TLSSocket } from 'node:tls'

const nameOf = ({ remoteAddress, remotePort }: Socket): string => `${remoteAddress} ${remotePort}`

export class Handshakes {
  /** By where they come from: a TLS socket does not tell which one it was made of. */
  readonly #underWay = new Map<string, Socket>()

  constructor(server: Server, most: number) {
    server.prependListener('connection', (socket: Socket) => {
      const name = nameOf(socket)
      this.#underWay.set(name, socket)
      socket.once('close', () => {
        if (this.#underWay.get(name) === socket) this.#underWay.delete(name)
      })
      if (this.#underWay.size > most) this.#underWay.values().next().value!.destroy()
    })
    server.on('secureConnection', (socket: TLSSocket) => void this.#underWay.delete(nameOf(socket)))
  }

  endAll(): void {
    for (const socket of this.#underWay.values()) socket.destroy()
  }

  /** What a connection is under its TLS, while its handshake lasts. */
  under(socket: Socket): Socket | undefined {
    return this.#underWay.get(nameOf(socket))
  }
}
