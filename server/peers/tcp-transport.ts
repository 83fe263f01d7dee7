/**
 * Links between members over TCP: one per pair of peers, kept for as long as both name each other. Who belongs is settled by the
 * greeting; what stands then carries three channels with bounds of their own. Nothing here knows what the messages mean.
 *
 * After a link's end nothing of it is told here any more. What we sent just before may still be read by the peer until it notices the
 * end, too; it never does so after a later link of the pair is up there.
 */

import type { Socket } from 'node:net'
import { memberOf, type PeerId } from '@leasehold/protocol'
import type { Channel, Clock, Random, Telemetry, Transport, TransportListener } from '../ports/index.js'
import { type Address, parseAddress } from './address.js'
import type { Dialled } from './dial.js'
import {
  commonVersion,
  encodeGreeting,
  type Hello,
  REFUSED,
  VERSIONS,
  type Versions,
  type Welcome,
} from './handshake.js'
import type { PeerLimits } from './limits.js'
import { Link, type LinkOwner } from './link.js'
import { type ContactOwner, PeerConnection } from './peer-connection.js'
import type { PeerListener } from './peer-listener.js'

export interface TcpTransportOptions {
  readonly self: PeerId
  readonly clusterId: string
  /** Where others come in. It may be open already; closing the transport closes it. */
  readonly door: PeerListener
  readonly random: Random
  /** Where members are by what this process was told, by member id. They are looked for there, too: all of them may have moved while they were down. */
  readonly listed?: ReadonlyMap<string, string>
  /** The formats that are spoken; another one than this version's is for tests of rolling upgrades. */
  readonly versions?: Versions
  /** Whether this member knows of a leader. Sent in each hello. */
  readonly hasLeader?: () => boolean
  /**
   * Whether this member's configuration may be out of date. While it is, links are accepted from any member of the cluster that names
   * this one: the leader may have been added since, and only the leader can deliver the entry that says so.
   */
  readonly mayBeOutdated?: () => boolean
}

/** What a link is, for status pages and tests. */
export interface LinkView {
  readonly peer: PeerId
  /** The format that both sides speak. */
  readonly version: number
  /** What waits for the way out. */
  readonly waitingBytes: number
}

const NONCE_BYTES = 16

export class TcpTransport implements Transport {
  readonly #self: PeerId
  readonly #clusterId: string
  readonly #nonce: string
  #versions: Versions
  readonly #door: PeerListener
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  readonly #limits: PeerLimits
  readonly #owner: ContactOwner
  readonly #listed: ReadonlyMap<string, string>
  readonly #links: LinkOwner
  readonly #contacts = new Map<PeerId, PeerConnection>()
  /** Contacts that were accepted although no known configuration names them. */
  readonly #unknown = new Set<PeerId>()
  readonly #hasLeader: (() => boolean) | undefined
  readonly #mayBeOutdated: () => boolean
  readonly #dirty: Link[] = []
  /** The flush at the end of this turn. */
  #soon: NodeJS.Immediate | null = null
  #listener: TransportListener | null = null
  #stopTicks: () => void = () => {}
  #tickedMs = 0
  #started: Promise<void> | null = null
  #closed: Promise<void> | null = null

  constructor(options: TcpTransportOptions) {
    this.#self = options.self
    this.#clusterId = options.clusterId
    this.#nonce = Buffer.from(options.random.bytes(NONCE_BYTES)).toString('hex')
    this.#versions = options.versions ?? VERSIONS
    this.#door = options.door
    this.#listed = options.listed ?? new Map()
    this.#hasLeader = options.hasLeader
    this.#mayBeOutdated = options.mayBeOutdated ?? (() => false)
    this.#clock = options.door.clock
    this.#telemetry = options.door.telemetry
    this.#limits = options.door.limits
    this.#owner = {
      self: options.self,
      door: options.door,
      random: () => options.random.next(),
      hello: (to) => this.#hello(to),
      welcomed: (welcome, dialled, contact) => this.#welcomed(welcome, dialled, contact),
      up: (contact, link) => this.#up(contact, link),
      down: (contact, reason) => this.#lost(contact.peer, reason),
    }
    this.#links = {
      stands: (link) => this.#contacts.get(link.peer)?.stands(link),
      message: (link, channel, bytes) => this.#listener?.message(link.peer, channel, bytes),
      down: (link, reason) => this.#contacts.get(link.peer)?.ended(link, reason),
      room: (link, channel) => this.#listener?.writable(link.peer, channel),
      dirty: (link) => this.#markDirty(link),
    }
  }

  /** Rejects where the door cannot listen. */
  start(listener: TransportListener): Promise<void> {
    if (this.#started !== null) throw new Error('a transport is started once')
    this.#listener = listener
    this.#started = this.#door.open().then(() => {
      if (this.#closed !== null) return
      this.#door.takeHello = (hello, socket, rest) => this.#greeted(hello, socket, rest)
      this.#tickedMs = this.#clock.monotonicMs()
      this.#stopTicks = this.#clock.every(this.#limits.pingMs, () => this.#tick())
      for (const contact of this.#contacts.values()) contact.dial()
    })
    return this.#started
  }

  /** Throws for an address that is none, and for more peers than the limit; ourselves are passed over. */
  peers(all: readonly { readonly peer: PeerId; readonly address: string }[]): void {
    const named = new Map(all.filter(({ peer }) => peer !== this.#self).map((one) => [one.peer, one.address]))
    if (named.size > this.#limits.peersMax) throw new RangeError(`at most ${this.#limits.peersMax} peers are linked`)
    const addresses = new Map([...named].map(([peer, address]) => [peer, this.#placesOf(peer, address)]))
    if (this.#closed !== null) return
    for (const peer of this.#contacts.keys()) {
      if (addresses.has(peer)) this.#unknown.delete(peer)
      else if (!this.#unknown.has(peer)) this.#drop(peer)
    }
    for (const [peer, places] of addresses) {
      const known = this.#contacts.get(peer)
      // A link that stands is not given up for an address: it leads to that very peer.
      if (known !== undefined) known.addresses = places
      else {
        const contact = new PeerConnection(peer, places, this.#owner)
        this.#contacts.set(peer, contact)
        if (this.#door.takeHello !== null) contact.dial()
      }
    }
  }

  #drop(peer: PeerId): void {
    const contact = this.#contacts.get(peer)
    this.#contacts.delete(peer)
    this.#unknown.delete(peer)
    // Told afterwards: who calls this is in the midst of something, and expects no event within.
    if (contact?.finish()) queueMicrotask(() => this.#lost(peer, 'it is no peer any more'))
  }

  /** As the configuration says, and as this process was told. */
  #placesOf(peer: PeerId, address: string): readonly Address[] {
    const listed = this.#listed.get(memberOf(peer)) ?? address
    return [...new Set([address, listed])].map(parseAddress)
  }

  /** Throws RangeError for a message that is longer than a frame may be. */
  send(to: PeerId, channel: Channel, bytes: Uint8Array): boolean {
    return this.#contacts.get(to)?.link?.send(channel, bytes) ?? false
  }

  isLinked(peer: PeerId): boolean {
    return (this.#contacts.get(peer)?.link ?? null) !== null
  }

  /** For how long this process has had no link with the peer; 0 if it keeps none with it. */
  silentMs(peer: PeerId): number {
    return this.#contacts.get(peer)?.silentMs ?? 0
  }

  get rejection(): string | null {
    for (const { refusal } of this.#contacts.values()) if (refusal !== null) return refusal
    return null
  }

  setMinFormat(format: number): void {
    const { min, max } = this.#versions
    if (format <= min) return
    this.#versions = { min: Math.min(format, max), max }
    if (this.#closed !== null) return
    for (const contact of [...this.#contacts.values()]) {
      const { peer, addresses, link } = contact
      if (link !== null && link.version >= this.#versions.min) continue
      // What was agreed on before, or is being agreed on, is begun anew. Told afterwards, as in peers().
      if (contact.close()) queueMicrotask(() => this.#lost(peer, `the cluster uses format ${format}`))
      const again = new PeerConnection(peer, addresses, this.#owner)
      this.#contacts.set(peer, again)
      if (this.#door.takeHello !== null) again.dial()
    }
  }

  /** The links that stand. */
  get views(): readonly LinkView[] {
    const links = [...this.#contacts.values()].flatMap(({ link }) => (link === null ? [] : [link]))
    return links.map(({ peer, version, waitingBytes }) => ({ peer, version, waitingBytes }))
  }

  /** Nothing is told any more from the moment of the call. */
  close(): Promise<void> {
    this.#closed ??= this.#shut()
    return this.#closed
  }

  async #shut(): Promise<void> {
    this.#listener = null
    this.#stopTicks()
    for (const contact of this.#contacts.values()) contact.close()
    this.#contacts.clear()
    await this.#door.close()
  }

  #hello(to: PeerId): Hello {
    const { clusterId, nonce, from } = this.#identity
    const hello = { kind: 'hello', versions: this.#versions, clusterId, from, to, nonce } as const
    return this.#hasLeader === undefined ? hello : { ...hello, hasLeader: this.#hasLeader() }
  }

  get #identity() {
    return { clusterId: this.#clusterId, from: this.#self, nonce: this.#nonce }
  }

  #greeted(hello: Hello, socket: Socket, rest: Uint8Array): void {
    const refuse = (code: (typeof REFUSED)[keyof typeof REFUSED], detail: string): void =>
      this.#door.refuse(socket, code, detail, hello.from)
    const version = commonVersion(this.#versions, hello.versions)
    if (hello.clusterId !== this.#clusterId) {
      refuse(REFUSED.wrongCluster, `${this.#self} belongs to cluster ${this.#clusterId}, not to ${hello.clusterId}`)
    } else if (hello.to !== this.#self) {
      refuse(
        REFUSED.wrongPeer,
        `here is ${this.#self}, not ${hello.to}: a directory was replaced, or an address is wrong`,
      )
    } else if (version === null) {
      const [ours, theirs] = [this.#versions, hello.versions].map(({ min, max }) => `${min} to ${max}`)
      refuse(
        REFUSED.version,
        `${this.#self} speaks formats ${ours}, ${hello.from} speaks ${theirs}: upgrade step by step`,
      )
    } else this.#accept(hello, version, socket, rest)
  }

  #accept(hello: Hello, version: number, socket: Socket, rest: Uint8Array): void {
    const contact = this.#contacts.get(hello.from) ?? this.#admitUnknown(hello.from)
    if (contact === null) {
      const detail = `no configuration that ${this.#self} knows of names ${hello.from}`
      this.#door.refuse(socket, REFUSED.unknownPeer, detail, hello.from)
      return
    }
    if (contact.winning) {
      this.#door.refuse(socket, REFUSED.simultaneous, 'a link from this side is under way', hello.from)
      return
    }
    const link = new Link(socket, { peer: hello.from, nonce: hello.nonce, version }, false, this.#links, this.#limits)
    contact.accept(link)
    socket.write(encodeGreeting({ kind: 'welcome', version, ...this.#identity }))
    link.receive(rest)
  }

  #admitUnknown(peer: PeerId): PeerConnection | null {
    if (peer === this.#self || this.#unknown.size >= this.#limits.peersMax || !this.#mayBeOutdated()) return null
    const contact = new PeerConnection(peer, [], this.#owner)
    this.#contacts.set(peer, contact)
    this.#unknown.add(peer)
    return contact
  }

  #welcomed(welcome: Welcome, { socket }: Dialled, contact: PeerConnection): Link | null {
    const { version, clusterId, from, nonce } = welcome
    const spoken = version >= this.#versions.min && version <= this.#versions.max
    if (clusterId !== this.#clusterId || from !== contact.peer || !spoken) {
      const fields = { peer: contact.peer, found: from, clusterId, version }
      this.#door.complaints.say('peer is another', contact.peer, fields)
      return null
    }
    return new Link(socket, { peer: from, nonce, version }, true, this.#links, this.#limits)
  }

  #up(contact: PeerConnection, link: Link): void {
    this.#telemetry.log('info', 'peer linked', { peer: contact.peer, version: link.version })
    this.#listener?.linkUp(contact.peer)
  }

  #lost(peer: PeerId, reason: string): void {
    if (this.#listener === null) return
    this.#telemetry.log('info', 'peer link lost', { peer, reason })
    this.#listener.linkDown(peer)
  }

  /** Links are flushed once this turn of the loop has been handled, if not before: what is sent in it shares a writev. */
  #markDirty(link: Link): void {
    this.#soon ??= setImmediate(() => this.flush())
    this.#dirty.push(link)
  }

  flush(): void {
    // Or else the loop goes round once more for nothing, which a member at rest feels.
    if (this.#soon !== null) clearImmediate(this.#soon)
    this.#soon = null
    for (const link of this.#dirty.splice(0)) link.flush()
  }

  /** Time that the process did not live through says nothing about its peers. */
  #tick(): void {
    const nowMs = this.#clock.monotonicMs()
    const gainMs = Math.min(nowMs - this.#tickedMs, 2 * this.#limits.pingMs)
    this.#tickedMs = nowMs
    for (const contact of this.#contacts.values()) contact.tick(gainMs)
    for (const peer of this.#unknown) {
      if (this.#contacts.get(peer)?.connected !== true || !this.#mayBeOutdated()) this.#drop(peer)
    }
    this.flush()
  }
}
