/**
 * An in-memory network on the virtual clock. Messages arrive whole and in order, after a fixed delay. A test can
 * partition two members, which notice either immediately or after a timeout.
 */
import { FORMATS, type Formats, type PeerId } from '@leasehold/protocol'
import type { Channel, Clock, Transport, TransportListener } from '@leasehold/server/ports'

export const LATENCY_MS = 0.5
const SILENCE_MS = 500

interface NetworkNode {
  readonly name: PeerId
  readonly listener: TransportListener
  wanted: ReadonlySet<PeerId>
  /** The range of formats that it supports. */
  formats: Formats
}

export interface Sent {
  readonly from: PeerId
  readonly to: PeerId
  readonly channel: Channel
  readonly bytes: Uint8Array
}

export class Network {
  readonly #clock: Clock
  readonly #nodes = new Map<PeerId, NetworkNode>()
  /** Links that are up, by pair. The object identifies a link, so that nothing arrives on it after it went down. */
  readonly #links = new Map<string, object>()
  readonly #cut = new Set<string>()
  /** Links that one side has closed, until the other side notices. */
  readonly #closing = new Map<string, { readonly link: object; readonly from: PeerId }>()
  /** Pairs that tried to connect without a common format, once per attempt. */
  readonly refused: string[] = []
  /** Called for each message as it is sent. Returning false drops the message and fails the link. */
  before: (sent: Sent) => boolean = () => true
  /** Returning true drops a message while its link stays up. */
  swallow: (sent: Sent) => boolean = () => false
  /** Bandwidth towards a peer, in bytes per millisecond. Unlimited for peers that are not listed. */
  readonly bandwidth = new Map<PeerId, number>()
  /** When the last message queued for such a peer finishes transmitting. */
  readonly #busyUntilMs = new Map<PeerId, number>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  transport(name: PeerId, formats = FORMATS): Transport {
    const network = this
    return {
      async start(listener) {
        network.#nodes.set(name, { name, listener, wanted: new Set(), formats: formats })
      },
      peers(all) {
        const node = network.#nodes.get(name)
        if (node === undefined) return
        node.wanted = new Set(all.map(({ peer }) => peer))
        for (const other of network.#nodes.keys()) {
          if (!node.wanted.has(other)) network.#closeLink(name, other)
        }
        network.#connectAll()
      },
      send: (to, channel, bytes) => network.#send(name, to, channel, bytes),
      flush() {},
      isLinked: (peer) => network.#links.has(pair(name, peer)),
      setMinFormat(format) {
        const node = network.#nodes.get(name)
        if (node === undefined) return
        node.formats = { min: format, max: node.formats.max }
        for (const other of network.#nodes.values()) {
          if (!shareFormat(node, other)) queueMicrotask(() => network.#failLink(name, other.name))
        }
      },
      async close() {
        network.crash(name)
      },
    }
  }

  /** Closes the links of a dead process immediately. */
  crash(name: PeerId): void {
    this.#nodes.delete(name)
    for (const key of [...this.#links.keys()]) {
      const [a, b] = key.split('|') as [string, string]
      if (a === name || b === name) this.#failLink(a, b)
    }
  }

  /** Partitions two members. They notice immediately if `notify` is set, and otherwise after a timeout. */
  cut(a: PeerId, b: PeerId, notify = true): void {
    this.#cut.add(pair(a, b))
    if (notify) this.#failLink(a, b)
    else {
      const link = this.#links.get(pair(a, b))
      this.#clock.after(SILENCE_MS, () => {
        if (this.#links.get(pair(a, b)) === link) this.#failLink(a, b)
      })
    }
  }

  isolate(name: PeerId, others: readonly PeerId[]): void {
    for (const other of others) if (other !== name) this.cut(name, other)
  }

  heal(): void {
    this.#cut.clear()
    this.#connectAll()
  }

  #connectAll(): void {
    const all = [...this.#nodes.values()]
    for (const a of all) {
      for (const b of all) {
        const key = pair(a.name, b.name)
        if (a.name >= b.name || this.#links.has(key) || this.#closing.has(key) || this.#cut.has(key)) continue
        if (!a.wanted.has(b.name) || !b.wanted.has(a.name)) continue
        if (!shareFormat(a, b)) {
          this.refused.push(key)
          continue
        }
        this.#links.set(key, {})
        a.listener.linkUp(b.name)
        b.listener.linkUp(a.name)
      }
    }
  }

  /** Closes a link from one side. Messages already sent arrive before the other side sees the close. */
  #closeLink(from: PeerId, to: PeerId): void {
    const key = pair(from, to)
    const link = this.#links.get(key)
    if (link === undefined) return
    this.#links.delete(key)
    this.#closing.set(key, { link, from })
    queueMicrotask(() => this.#nodes.get(from)?.listener.linkDown(to))
    this.#clock.after(LATENCY_MS, () => {
      this.#nodes.get(to)?.listener.linkDown(from)
      this.#closing.delete(key)
      this.#connectAll()
    })
  }

  #failLink(a: PeerId, b: PeerId): void {
    if (!this.#links.delete(pair(a, b))) return
    this.#nodes.get(a)?.listener.linkDown(b)
    this.#nodes.get(b)?.listener.linkDown(a)
    this.#clock.after(20, () => this.#connectAll())
  }

  /** Injects a message immediately, bypassing the links. */
  deliver({ from, to, channel, bytes }: Sent): void {
    this.#nodes.get(to)?.listener.message(from, channel, bytes)
  }

  #transmissionMs(to: PeerId, bytes: number): number {
    const bandwidth = this.bandwidth.get(to)
    if (bandwidth === undefined) return 0
    const nowMs = this.#clock.monotonicMs()
    const doneMs = Math.max(nowMs, this.#busyUntilMs.get(to) ?? 0) + bytes / bandwidth
    this.#busyUntilMs.set(to, doneMs)
    return doneMs - nowMs
  }

  #send(from: PeerId, to: PeerId, channel: Channel, bytes: Uint8Array): boolean {
    const key = pair(from, to)
    const link = this.#links.get(key)
    if (link === undefined) return false
    if (!this.before({ from, to, channel, bytes })) {
      // Messages already in flight still arrive.
      this.#clock.after(LATENCY_MS, () => this.#failLink(from, to))
      return true
    }
    if (this.swallow({ from, to, channel, bytes })) return true
    this.#clock.after(LATENCY_MS + this.#transmissionMs(to, bytes.length), () => {
      const closing = this.#closing.get(key)
      const isUp = this.#links.get(key) === link || (closing?.link === link && closing.from === from)
      if (this.#cut.has(key) || !isUp) return
      this.#nodes.get(to)?.listener.message(from, channel, bytes)
    })
    return true
  }
}

const shareFormat = (a: NetworkNode, b: NetworkNode) =>
  Math.max(a.formats.min, b.formats.min) <= Math.min(a.formats.max, b.formats.max)
const pair = (a: PeerId, b: PeerId) => (a < b ? `${a}|${b}` : `${b}|${a}`)
