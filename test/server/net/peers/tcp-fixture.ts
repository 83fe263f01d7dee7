/** Transports over loopback sockets, each behind a relay that can delay or sever its connections. */

import { connect, createServer, type Server, type Socket } from 'node:net'
import { memberOf, type PeerId } from '@leasehold/protocol'
import {
  PEER_LIMITS,
  type PeerLimits,
  PeerListener,
  plainSockets,
  type Sockets,
  TcpTransport,
  type TcpTransportOptions,
} from '@leasehold/server/peers'
import { silent, type Telemetry } from '@leasehold/server/ports'
import { realClock, realRandom } from '../../../support/real.js'
import { until } from '../../../support/until.js'
import { type Member, Recorder, type TransportFixture } from './compliance.js'

/** One relayed connection. */
interface Tunnel {
  readonly from: Socket
  readonly to: Socket
}

/** A TCP proxy in front of one member's listener, for one dialing member. */
class Relay {
  readonly #server: Server
  readonly #tunnels = new Set<Tunnel>()
  #held = false
  port = 0

  constructor(targetPort: () => number) {
    this.#server = createServer({ noDelay: true }, (from) => {
      const to = connect({ host: '127.0.0.1', port: targetPort(), noDelay: true })
      const tunnel = { from, to }
      this.#tunnels.add(tunnel)
      for (const [one, other] of [
        [from, to],
        [to, from],
      ] as const) {
        one.on('data', (chunk) => {
          if (!other.write(chunk)) one.pause()
        })
        other.on('drain', () => {
          if (!this.#held) one.resume()
        })
        one.on('error', () => {})
        // With small socket buffers, some of what it sent is still to be written.
        one.on('close', () => other.destroySoon())
        if (this.#held) one.pause()
      }
    })
  }
  async open(): Promise<void> {
    await new Promise<void>((resolve) => this.#server.listen(0, '127.0.0.1', resolve))
    const address = this.#server.address()
    this.port = typeof address === 'object' && address !== null ? address.port : 0
  }
  hold(held: boolean): void {
    this.#held = held
    for (const { from, to } of this.#tunnels) for (const one of [from, to]) held ? one.pause() : one.resume()
  }
  sever(): void {
    for (const tunnel of this.#tunnels) this.#end(tunnel)
  }
  async close(): Promise<void> {
    this.sever()
    await new Promise((resolve) => this.#server.close(resolve))
  }
  #end(tunnel: Tunnel): void {
    this.#tunnels.delete(tunnel)
    tunnel.from.destroy()
    tunnel.to.destroy()
  }
}

export interface TcpFixtureOptions {
  readonly limits?: PeerLimits
  readonly telemetry?: Telemetry
  /** Returns a member's socket factory. Default: plain TCP. */
  readonly sockets?: (member: string) => Sockets
}

export class TcpFixture implements TransportFixture {
  readonly limits: PeerLimits
  readonly #telemetry: Telemetry
  readonly #sockets: TcpFixtureOptions['sockets']
  readonly #ports = new Map<PeerId, number>()
  /** Keyed by `dialer>listener`. A relay cannot tell who dials, so each pair has its own. */
  readonly #relays = new Map<string, Relay>()
  readonly #transports: TcpTransport[] = []

  constructor(options: TcpFixtureOptions = {}) {
    this.limits = options.limits ?? PEER_LIMITS
    this.#telemetry = options.telemetry ?? silent
    this.#sockets = options.sockets
  }
  get frameBytesMax(): number {
    return this.limits.frameBytesMax
  }
  get silenceMsMax(): number {
    return this.limits.silenceMsMax
  }

  createListener(peer = ''): PeerListener {
    const { limits } = this
    const shared = { clock: realClock, telemetry: this.#telemetry, limits }
    const sockets = this.#sockets?.(memberOf(peer)) ?? plainSockets
    return new PeerListener({ listen: { host: '127.0.0.1', port: 0 }, ...shared, sockets })
  }

  async member(
    peer: PeerId,
    options: Partial<TcpTransportOptions> = {},
  ): Promise<Member & { transport: TcpTransport }> {
    const peerListener = options.peerListener ?? this.createListener(peer)
    const transport = new TcpTransport({ self: peer, clusterId: 'c', random: realRandom, ...options, peerListener })
    const seen = new Recorder()
    await transport.start(seen)
    this.#transports.push(transport)
    this.#ports.set(peer, peerListener.port)
    for (const dialer of ['n1@d1', 'n2@d2', 'n3@d3', 'n2@d3']) {
      const key = `${dialer}>${peer}`
      if (!this.#relays.has(key)) {
        const relay = new Relay(() => this.#ports.get(peer)!)
        await relay.open()
        this.#relays.set(key, relay)
      }
    }
    // Redirect this member's dials to its relays.
    const peers = transport.peers.bind(transport)
    transport.peers = (all) =>
      peers(
        all.map((one) => {
          const relay = this.#relays.get(`${peer}>${one.peer}`)
          return relay === undefined ? one : { peer: one.peer, address: `127.0.0.1:${relay.port}` }
        }),
      )
    return { peer, address: `127.0.0.1:${peerListener.port}`, transport, seen }
  }

  until(holds: () => boolean): Promise<void> {
    return until(holds)
  }
  wait(ms: number): Promise<void> {
    return new Promise((resolve) => realClock.after(ms, resolve))
  }
  hold(a: PeerId, b: PeerId): void {
    for (const relay of this.#between(a, b)) relay.hold(true)
  }
  release(a: PeerId, b: PeerId): void {
    for (const relay of this.#between(a, b)) relay.hold(false)
  }
  sever(a: PeerId, b: PeerId): void {
    for (const relay of this.#between(a, b)) relay.sever()
  }
  async close(): Promise<void> {
    await Promise.all(this.#transports.map((transport) => transport.close()))
    await Promise.all([...this.#relays.values()].map((relay) => relay.close()))
  }

  #between(a: PeerId, b: PeerId): Relay[] {
    return [this.#relays.get(`${a}>${b}`), this.#relays.get(`${b}>${a}`)].filter((relay) => relay !== undefined)
  }
}
