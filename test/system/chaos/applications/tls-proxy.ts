/** A TLS-terminating proxy in front of each member, as a sidecar would be. It can make handshakes slow. */
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net'
import { createSecureContext, type SecureContext, TLSSocket } from 'node:tls'
import { CertificateAuthority } from '#server/net/tls/certificate-authority.js'

export class TlsProxy {
  /** How long a new connection waits before its TLS handshake is answered. */
  handshakeDelayMs = 0
  readonly caFile: string
  readonly #context: SecureContext
  readonly #servers: Server[] = []
  readonly #sockets = new Set<Socket>()

  /** Writes the CA's certificate to `caFile`. */
  constructor(caFile: string) {
    const authority = new CertificateAuthority('chaos')
    this.caFile = caFile
    this.#context = createSecureContext(authority.issue('localhost'))
    writeFileSync(caFile, authority.cert)
  }

  /** Returns a loopback URL that leads to the member at `url`. */
  async forward(url: string): Promise<string> {
    const { hostname, port } = new URL(url)
    const server = createServer({ noDelay: true, pauseOnConnect: true }, (client) =>
      this.#relay(client, connect({ host: hostname, port: Number(port), noDelay: true })),
    )
    this.#servers.push(server)
    await once(server.listen(0, '127.0.0.1'), 'listening')
    return `https://127.0.0.1:${(server.address() as AddressInfo).port}`
  }

  close(): void {
    for (const server of this.#servers) server.close()
    for (const socket of this.#sockets) socket.destroy()
  }

  /** If the member is down, the client's connection closes before the handshake. */
  #relay(client: Socket, member: Socket): void {
    let secure: TLSSocket | null = null
    for (const socket of [client, member]) {
      this.#sockets.add(socket)
      socket.on('error', () => {}).on('close', () => this.#sockets.delete(socket))
    }
    client.on('close', () => member.destroy())
    member.on('close', () => (secure === null ? client.destroy() : secure.end()))
    const handshake = (): void => {
      if (client.destroyed) return
      secure = new TLSSocket(client, { isServer: true, secureContext: this.#context })
      secure.on('error', () => member.destroy()).on('close', () => member.destroy())
      secure.pipe(member).pipe(secure)
    }
    member.once('connect', () => setTimeout(handshake, this.handshakeDelayMs))
  }
}
