/**
 * A deterministic implementation of the `Transport` port, driven only by the given clock and random source. It can
 * delay, partition, break and reconnect links. Links are ordered and reliable like TCP, so a message is lost only
 * together with its link.
 *
 * Faults are keyed by member ID, so they outlive processes and data directories.
 */
import type { PeerId } from '@leasehold/protocol'
import { PEER_LIMITS } from '@leasehold/server/peers'
import { CHANNEL, type Channel, type Clock, type Transport, type TransportListener } from '@leasehold/server/ports'
import { type EndOwner, type LinkBounds, LinkEnd, type LinkEnvironment } from './virtual-link.js'

export interface NetworkSettings {
  /** Latency of a small message: near `usual` 95% of the time, otherwise up to `most`. */
  delayMs: { usual: number; most: number }
  bytesPerMs: number
  /** Probability that a message breaks its link. */
  breakChance: number
  /** Backoff before redialing. */
  retryMs: { min: number; max: number }
  silenceMsMax: number
  bounds: Readonly<Record<Channel, LinkBounds>>
  frameBytesMax: number
}

export interface NetworkOptions {
  /** The simulation's true time. */
  readonly clock: Pick<Clock, 'monotonicMs' | 'after'>
  /** Uniform in [0, 1). */
  readonly random: () => number
  readonly settings?: Partial<NetworkSettings>
}

/** Totals since the network was created. */
export interface NetworkCounts {
  messages: number
  linksUp: number
  linksDown: number
  severed: number
  refused: number
}

const L = PEER_LIMITS
export const NETWORK_DEFAULTS: NetworkSettings = {
  delayMs: { usual: 0.5, most: 20 },
  bytesPerMs: 100_000,
  breakChance: 0,
  retryMs: { min: L.retryMsMin, max: L.retryMsMax },
  silenceMsMax: L.silenceMsMax,
  bounds: {
    [CHANNEL.raft]: { messagesMax: L.raftMessagesMax, bytesMax: L.raftBytesMax },
    [CHANNEL.forward]: { messagesMax: L.forwardMessagesMax, bytesMax: L.forwardBytesMax },
    [CHANNEL.bulk]: { messagesMax: L.bulkMessagesMax, bytesMax: L.bulkBytesMax },
  },
  frameBytesMax: L.frameBytesMax,
}

/** Returns the member ID, given either a peer ID (`n1@d1`) or a member ID (`n1`). */
export function memberIdOf(name: string): string {
  const at = name.indexOf('@')
  return at < 0 ? name : name.slice(0, at)
}

export class VirtualNetwork {
  /** May be changed at any time. */
  readonly settings: NetworkSettings
  readonly counts: NetworkCounts = { messages: 0, linksUp: 0, linksDown: 0, severed: 0, refused: 0 }
  /** Called with the sender whenever a message breaks its link. */
  onLinkBroken: (from: string) => void = () => {}
  readonly env: LinkEnvironment
  readonly #transports = new Map<string, VirtualTransport>()
  /** `from>to`, by member. */
  readonly #blocked = new Set<string>()
  readonly #frozen = new Set<string>()

  constructor({ clock, random, settings }: NetworkOptions) {
    const own: NetworkSettings = { ...NETWORK_DEFAULTS, ...settings }
    const blocked = this.#blocked
    const frozen = this.#frozen
    this.settings = own
    this.env = {
      get nowMs() {
        return clock.monotonicMs()
      },
      get silenceMsMax() {
        return own.silenceMsMax
      },
      after: (delayMs, task) => clock.after(Math.max(0, delayMs), task),
      random,
      delayMs(bytes) {
        const { usual, most } = own.delayMs
        const base = random() < 0.95 ? usual * (0.5 + random()) : usual + (most - usual) * random()
        return base + bytes / own.bytesPerMs
      },
      // These run for every message, and the sets are almost always empty.
      blocked: (from, to) => blocked.size > 0 && blocked.has(`${memberIdOf(from)}>${memberIdOf(to)}`),
      frozen: (peer) => frozen.size > 0 && frozen.has(memberIdOf(peer)),
    }
  }

  /** Creates the transport of a new process. The member's previous transport must be closed or crashed. */
  transport(self: PeerId): VirtualTransport {
    const member = memberIdOf(self)
    if (this.#transports.has(member)) throw new Error(`${member} already has a transport`)
    const transport = new VirtualTransport(self, this, () => this.#transports.delete(member))
    this.#transports.set(member, transport)
    return transport
  }

  /** Returns the transport of the running process with exactly this peer ID. */
  find(peer: PeerId): VirtualTransport | null {
    const transport = this.#transports.get(memberIdOf(peer))
    return transport?.self === peer ? transport : null
  }

  /** Whether the link between two processes is up and unblocked in both directions. */
  isConnected(a: PeerId, b: PeerId): boolean {
    if (this.env.blocked(a, b) || this.env.blocked(b, a)) return false
    return this.find(a)?.isLinked(b) === true && this.find(b)?.isLinked(a) === true
  }

  /** Blocks traffic in one direction. */
  block(from: string, to: string): void {
    this.#blocked.add(`${memberIdOf(from)}>${memberIdOf(to)}`)
    this.#routeChanged(from, to)
  }
  unblock(from: string, to: string): void {
    if (this.#blocked.delete(`${memberIdOf(from)}>${memberIdOf(to)}`)) this.#routeChanged(from, to)
  }
  /** Blocks traffic in both directions. */
  partition(a: string, b: string): void {
    this.block(a, b)
    this.block(b, a)
  }
  /** Partitions a member from all of `others`. */
  isolate(member: string, others: readonly string[]): void {
    for (const other of others) if (memberIdOf(other) !== memberIdOf(member)) this.partition(member, other)
  }
  /** Unblocks all routes. Frozen members stay frozen. */
  heal(): void {
    for (const route of [...this.#blocked]) {
      const [from, to] = route.split('>') as [string, string]
      this.unblock(from, to)
    }
  }

  /** Simulates a paused process: incoming messages wait and peers see silence. The caller must pause its timers. */
  freeze(member: string): void {
    this.#frozen.add(memberIdOf(member))
    this.#allRoutesChanged(member)
  }
  thaw(member: string): void {
    if (this.#frozen.delete(memberIdOf(member))) this.#allRoutesChanged(member)
  }

  /** Breaks the link between two members. A random prefix of the messages in flight still arrives. */
  sever(a: string, b: string): void {
    const end = this.#end(a, b)
    if (end === null) return
    this.counts.severed++
    end.cut()
    end.other.cut()
  }

  /** Simulates a process crash. With `silent` the machine dies too, so peers notice only by timeout. */
  crash(member: string, { silent = false }: { silent?: boolean } = {}): void {
    this.#transports.get(memberIdOf(member))?.end(silent)
  }

  #end(a: string, b: string): LinkEnd | null {
    for (const end of this.#transports.get(memberIdOf(a))?.ends ?? [])
      if (memberIdOf(end.peer) === memberIdOf(b)) return end
    return null
  }

  #routeChanged(from: string, to: string): void {
    const streams = new Set<LinkEnd>()
    for (const end of this.#transports.get(memberIdOf(from))?.all ?? []) {
      if (memberIdOf(end.peer) === memberIdOf(to)) streams.add(end)
    }
    // If the sender has crashed, its stream is reachable only through the receiving end.
    for (const end of this.#transports.get(memberIdOf(to))?.all ?? []) {
      if (memberIdOf(end.peer) === memberIdOf(from)) streams.add(end.other)
    }
    for (const stream of streams) stream.routeChanged()
  }

  #allRoutesChanged(member: string): void {
    const others = new Set(this.#transports.keys())
    for (const end of this.#transports.get(memberIdOf(member))?.all ?? []) others.add(memberIdOf(end.peer))
    others.delete(memberIdOf(member))
    for (const other of others) {
      this.#routeChanged(member, other)
      this.#routeChanged(other, member)
    }
  }
}

export class VirtualTransport implements Transport, EndOwner {
  readonly self: PeerId
  readonly #network: VirtualNetwork
  readonly #onClosed: () => void
  readonly #peers = new Set<PeerId>()
  readonly #ends = new Map<PeerId, LinkEnd>()
  /** Incoming links whose `open` item has not arrived yet. */
  readonly #accepting = new Map<PeerId, LinkEnd>()
  readonly #retries = new Map<PeerId, () => void>()
  #listener: TransportListener | null = null
  #closed = false

  constructor(self: PeerId, network: VirtualNetwork, onClosed: () => void) {
    this.self = self
    this.#network = network
    this.#onClosed = onClosed
  }

  get ends(): IterableIterator<LinkEnd> {
    return this.#ends.values()
  }

  /** Established links and those still being accepted. */
  get all(): readonly LinkEnd[] {
    return [...this.#ends.values(), ...this.#accepting.values()]
  }

  async start(listener: TransportListener): Promise<void> {
    if (this.#listener !== null) throw new Error('the transport is already started')
    if (this.#closed) return
    this.#listener = listener
    for (const peer of this.#peers) this.#scheduleDial(peer, 0)
  }

  peers(all: readonly { readonly peer: PeerId; readonly address: string }[]): void {
    if (this.#closed) return
    const named = new Set(all.map(({ peer }) => peer).filter((peer) => peer !== this.self))
    for (const peer of this.#peers) {
      if (named.has(peer)) continue
      this.#peers.delete(peer)
      this.#retries.get(peer)?.()
      this.#retries.delete(peer)
      this.#accepting.get(peer)?.end({ notify: false })
      const end = this.#ends.get(peer)
      if (end === undefined) continue
      const wasUp = end.state === 'up'
      this.#ends.delete(peer)
      end.finish()
      if (wasUp) this.#network.env.after(0, () => this.#emit((listener) => listener.linkDown(peer)))
    }
    for (const peer of named) {
      if (this.#peers.has(peer)) continue
      this.#peers.add(peer)
      if (this.#listener !== null) this.#scheduleDial(peer, 0)
    }
  }

  /** All simulated members run the same version. */
  setMinFormat(): void {}

  send(to: PeerId, channel: Channel, bytes: Uint8Array): boolean {
    const { settings, counts, env } = this.#network
    if (bytes.length > settings.frameBytesMax) throw new RangeError(`message too large: ${bytes.length} bytes`)
    const end = this.#ends.get(to)
    if (end?.state !== 'up') return false
    const taken = end.send(channel, bytes)
    if (taken) counts.messages++
    else counts.refused++
    if (settings.breakChance > 0 && env.random() < settings.breakChance) {
      this.#network.sever(this.self, to)
      this.#network.onLinkBroken(memberIdOf(this.self))
    }
    return taken
  }

  /** Messages are never buffered. */
  flush(): void {}

  isLinked(peer: PeerId): boolean {
    return this.#ends.get(peer)?.state === 'up'
  }

  async close(): Promise<void> {
    this.end(false)
  }

  /** Closes all links without notifying the listener. */
  end(silent: boolean): void {
    if (this.#closed) return
    this.#closed = true
    this.#listener = null
    this.#onClosed()
    for (const stop of this.#retries.values()) stop()
    this.#retries.clear()
    for (const end of this.all) end.end({ notify: false, silent })
    this.#ends.clear()
    this.#accepting.clear()
  }

  // EndOwner

  up(end: LinkEnd): void {
    const former = this.#ends.get(end.peer)
    // The dialer has replaced a link that this side had not yet noticed was broken.
    if (former !== undefined && former !== end) former.end({ notify: true })
    this.#ends.set(end.peer, end)
    this.#accepting.delete(end.peer)
    this.#network.counts.linksUp++
    this.#emit((listener) => listener.linkUp(end.peer))
  }

  down(end: LinkEnd): void {
    if (this.#ends.get(end.peer) === end) this.#ends.delete(end.peer)
    this.#network.counts.linksDown++
    this.#emit((listener) => listener.linkDown(end.peer))
    this.#scheduleDial(end.peer, this.#retryMs())
  }

  message(end: LinkEnd, channel: Channel, bytes: Uint8Array): void {
    this.#emit((listener) => listener.message(end.peer, channel, bytes))
  }

  writable(end: LinkEnd, channel: Channel): void {
    this.#emit((listener) => listener.writable(end.peer, channel))
  }

  #emit(what: (listener: TransportListener) => void): void {
    if (this.#listener !== null) what(this.#listener)
  }

  #retryMs(): number {
    const { min, max } = this.#network.settings.retryMs
    // Skew toward short delays, like the real transport's exponential backoff.
    return min + (max - min) * this.#network.env.random() ** 3
  }

  #scheduleDial(peer: PeerId, delayMs: number): void {
    if (this.#closed || !this.#peers.has(peer) || this.#retries.has(peer)) return
    const { env } = this.#network
    const stop = env.after(delayMs + env.delayMs(1), () => {
      this.#retries.delete(peer)
      if (!this.#ends.has(peer) && !this.#dial(peer)) this.#scheduleDial(peer, this.#retryMs())
    })
    this.#retries.set(peer, stop)
  }

  #dial(peer: PeerId): boolean {
    const { env, settings } = this.#network
    const remote = this.#network.find(peer)
    if (remote === null || !remote.#knows(this.self) || env.frozen(this.self) || env.frozen(peer)) return false
    if (env.blocked(this.self, peer) || env.blocked(peer, this.self)) return false
    // If both sides dial at once, the first attempt wins.
    if (this.#isAccepting(peer) || remote.#isAccepting(this.self)) return false
    const bounds = (channel: Channel): LinkBounds => settings.bounds[channel]
    const local = new LinkEnd(this, peer, env, bounds)
    local.other = new LinkEnd(remote, this.self, env, bounds)
    local.other.other = local
    remote.#accepting.set(this.self, local.other)
    local.markDialed()
    return true
  }

  #isAccepting(peer: PeerId): boolean {
    return this.#accepting.get(peer)?.state === 'waiting'
  }

  #knows(peer: PeerId): boolean {
    return this.#listener !== null && this.#peers.has(peer)
  }
}
