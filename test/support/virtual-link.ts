/**
 * A link of the virtual network: two ordered streams, like a TCP connection. While the route is blocked, messages are
 * held and later delivered in order. If the link breaks, a random suffix of the messages in flight is lost. A closed
 * end emits no more events; the other end finds out from a close message or a silence timeout.
 */
import type { PeerId } from '@leasehold/protocol'
import { CHANNEL, type Channel } from '@leasehold/server/ports'

/** What a link needs from its network. */
export interface LinkEnvironment {
  readonly nowMs: number
  after(delayMs: number, task: () => void): () => void
  /** Uniform in [0, 1). */
  random(): number
  /** Returns the latency of a message of this size. */
  delayMs(bytes: number): number
  /** Whether the route is blocked in this direction. */
  blocked(from: PeerId, to: PeerId): boolean
  frozen(peer: PeerId): boolean
  readonly silenceMsMax: number
}

export interface LinkBounds {
  readonly messagesMax: number
  readonly bytesMax: number
}

/** Callbacks from a link end to its transport. */
export interface EndOwner {
  readonly self: PeerId
  up(end: LinkEnd): void
  down(end: LinkEnd): void
  message(end: LinkEnd, channel: Channel, bytes: Uint8Array): void
  writable(end: LinkEnd, channel: Channel): void
}

interface Open {
  readonly kind: 'open'
  readonly dueMs: number
}
interface End {
  readonly kind: 'end'
  readonly dueMs: number
}
interface Message {
  readonly kind: 'message'
  readonly dueMs: number
  readonly channel: Channel
  readonly bytes: Uint8Array
}
type Item = Open | End | Message

interface ChannelUsage {
  messages: number
  bytes: number
  rejected: boolean
}

/** One side of a link, and the stream from it to the other side. */
export class LinkEnd {
  readonly owner: EndOwner
  readonly peer: PeerId
  other!: LinkEnd
  state: 'waiting' | 'up' | 'down' = 'waiting'
  readonly #env: LinkEnvironment
  readonly #bounds: (channel: Channel) => LinkBounds
  readonly #usage = new Map<Channel, ChannelUsage>()
  #inFlight: Item[] = []
  #lastDueMs = 0
  #stopTimer: (() => void) | null = null
  #stopSilence: (() => void) | null = null
  /** Outgoing messages are dropped: the connection is broken, though this end may not know yet. */
  #severed = false
  /** The other machine died silently and will never send again. */
  #peerDead = false

  constructor(owner: EndOwner, peer: PeerId, env: LinkEnvironment, bounds: (channel: Channel) => LinkBounds) {
    this.owner = owner
    this.peer = peer
    this.#env = env
    this.#bounds = bounds
    for (const channel of Object.values(CHANNEL)) this.#usage.set(channel, { messages: 0, bytes: 0, rejected: false })
  }

  /** Brings the dialing end up. The other end comes up when the `open` item arrives. */
  markDialed(): void {
    this.state = 'up'
    // Queue this first, ahead of anything the owner sends and of the close if the owner crashes in the callback.
    this.#push({ kind: 'open', dueMs: this.#due(1) })
    this.owner.up(this)
  }

  /** Returns false if the channel is full. */
  send(channel: Channel, bytes: Uint8Array): boolean {
    const usage = this.#usage.get(channel)!
    const { messagesMax, bytesMax } = this.#bounds(channel)
    if (usage.messages + 1 > messagesMax || usage.bytes + bytes.length > bytesMax) {
      usage.rejected = true
      return false
    }
    usage.messages++
    usage.bytes += bytes.length
    if (!this.#severed) this.#push({ kind: 'message', dueMs: this.#due(bytes.length), channel, bytes })
    return true
  }

  /** Closes this end. `notify` calls the owner back. `silent` sends no close message, as if the machine died. */
  end({ notify, silent = false }: { notify: boolean; silent?: boolean }): void {
    if (this.state === 'down') return
    const before = this.state
    this.state = 'down'
    this.#stopSilence?.()
    this.other.#drop()
    if (silent) {
      this.#drop()
      this.other.#peerDead = true
      this.other.#watchSilence(true)
    } else this.cut()
    if (notify && before === 'up') this.owner.down(this)
  }

  /** Closes this end gracefully, without notifying the owner. Sent messages still arrive, followed by the close. */
  finish(): void {
    if (this.state === 'down') return
    this.state = 'down'
    this.#stopSilence?.()
    this.other.#drop()
    if (this.#severed) return
    this.#severed = true
    this.#push({ kind: 'end', dueMs: this.#due(1) })
  }

  /** Breaks this direction. A random prefix of the messages in flight still arrives, followed by the close. */
  cut(): void {
    if (this.#severed) return
    this.#severed = true
    this.#inFlight.length = Math.floor(this.#env.random() * (this.#inFlight.length + 1))
    this.#push({ kind: 'end', dueMs: this.#due(1) })
  }

  /** Call when the route is blocked or unblocked, to start the silence timeout or resume delivery. */
  routeChanged(): void {
    for (const channel of this.#usage.keys()) this.#notifyWritable(channel)
    const blocked = this.#isBlocked
    this.#stopTimer?.()
    this.#stopTimer = null
    this.other.#watchSilence(blocked)
    if (blocked) return
    // Held messages are retransmitted with fresh latencies.
    this.#lastDueMs = this.#env.nowMs
    this.#inFlight = this.#inFlight.map((item) => ({
      ...item,
      dueMs: this.#due(item.kind === 'message' ? item.bytes.length : 1),
    }))
    this.#arm()
  }

  get #isBlocked(): boolean {
    const [from, to] = [this.owner.self, this.peer]
    return this.#env.blocked(from, to) || this.#env.frozen(to)
  }

  /** Starts or cancels the silence timeout of the incoming stream. A frozen process does not time out. */
  #watchSilence(blocked: boolean): void {
    this.#stopSilence?.()
    this.#stopSilence = null
    const { self } = this.owner
    const silent = blocked || this.#peerDead || this.#env.frozen(this.peer)
    if (!silent || this.state === 'down' || this.#env.frozen(self)) return
    const noticedMs = this.#env.silenceMsMax * (1 + this.#env.random() / 5)
    this.#stopSilence = this.#env.after(noticedMs, () => this.end({ notify: true }))
  }

  #due(bytes: number): number {
    this.#lastDueMs = Math.max(this.#lastDueMs, this.#env.nowMs + this.#env.delayMs(bytes))
    return this.#lastDueMs
  }

  #push(item: Item): void {
    this.#inFlight.push(item)
    this.#arm()
  }

  #drop(): void {
    this.#severed = true
    this.#inFlight = []
    this.#stopTimer?.()
    this.#stopTimer = null
  }

  #arm(): void {
    if (this.#stopTimer !== null || this.#isBlocked || this.#inFlight.length === 0) return
    this.#stopTimer = this.#env.after(this.#inFlight[0]!.dueMs - this.#env.nowMs, () => {
      this.#stopTimer = null
      if (!this.#isBlocked) this.#arrive(this.#inFlight.shift()!)
      this.#arm()
    })
  }

  #arrive(item: Item): void {
    const { other } = this
    if (item.kind === 'message') this.#free(item.channel, item.bytes.length)
    if (other.state === 'down') return
    if (item.kind === 'end') other.end({ notify: true })
    else if (item.kind === 'open') {
      other.state = 'up'
      other.owner.up(other)
    }
    // Copy the bytes, as a socket would.
    else other.owner.message(other, item.channel, item.bytes.slice())
  }

  #free(channel: Channel, bytes: number): void {
    const usage = this.#usage.get(channel)!
    usage.messages--
    usage.bytes -= bytes
    this.#notifyWritable(channel)
  }

  /** Notifies a rejected sender, in a separate step, that the channel is writable. Waits while the sender is frozen. */
  #notifyWritable(channel: Channel): void {
    const usage = this.#usage.get(channel)!
    const { messagesMax, bytesMax } = this.#bounds(channel)
    const hasSpace = 2 * usage.messages <= messagesMax && 2 * usage.bytes <= bytesMax
    if (!usage.rejected || !hasSpace || this.state !== 'up' || this.#env.frozen(this.owner.self)) return
    usage.rejected = false
    this.#env.after(0, () => {
      if (this.state !== 'up') return
      if (this.#env.frozen(this.owner.self)) usage.rejected = true
      else this.owner.writable(this, channel)
    })
  }
}
