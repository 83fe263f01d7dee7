/**
 * A link of the virtual network: two ordered streams, like a TCP connection. While the route is blocked, messages are
 * held and later delivered in order. If the link breaks, a random suffix of the messages in flight is lost. A closed
 * end emits no more events; the other end finds out from a close message or a silence timeout.
 */
import type { PeerId } from '@leasehold/protocol'
import { CHANNEL, type Channel } from '@leasehold/server/ports'

/** What a link needs from its network. */
export interface LinkWorld {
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
  room(end: LinkEnd, channel: Channel): void
}

interface Go {
  readonly kind: 'go'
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
type Item = Go | End | Message

interface Lane {
  messages: number
  bytes: number
  refused: boolean
}

/** One side of a link, and the stream from it to the other side. */
export class LinkEnd {
  readonly owner: EndOwner
  readonly peer: PeerId
  other!: LinkEnd
  state: 'waiting' | 'up' | 'down' = 'waiting'
  readonly #world: LinkWorld
  readonly #bounds: (channel: Channel) => LinkBounds
  readonly #lanes = new Map<Channel, Lane>()
  #flight: Item[] = []
  #lastDueMs = 0
  #stopTimer: (() => void) | null = null
  #stopSilence: (() => void) | null = null
  /** Outgoing messages are dropped: the connection is broken, though this end may not know yet. */
  #severed = false
  /** The other machine died silently and will never send again. */
  #deserted = false

  constructor(owner: EndOwner, peer: PeerId, world: LinkWorld, bounds: (channel: Channel) => LinkBounds) {
    this.owner = owner
    this.peer = peer
    this.#world = world
    this.#bounds = bounds
    for (const channel of Object.values(CHANNEL)) this.#lanes.set(channel, { messages: 0, bytes: 0, refused: false })
  }

  /** Brings the dialing end up. The other end comes up when the `open` item arrives. */
  dialled(): void {
    this.state = 'up'
    // Queue this first, ahead of anything the owner sends and of the close if the owner crashes in the callback.
    this.#push({ kind: 'go', dueMs: this.#due(1) })
    this.owner.up(this)
  }

  /** Returns false if the channel is full. */
  send(channel: Channel, bytes: Uint8Array): boolean {
    const lane = this.#lanes.get(channel)!
    const { messagesMax, bytesMax } = this.#bounds(channel)
    if (lane.messages + 1 > messagesMax || lane.bytes + bytes.length > bytesMax) {
      lane.refused = true
      return false
    }
    lane.messages++
    lane.bytes += bytes.length
    if (!this.#severed) this.#push({ kind: 'message', dueMs: this.#due(bytes.length), channel, bytes })
    return true
  }

  /** Closes this end. `notify` calls the owner back. `silent` sends no close message, as if the machine died. */
  end({ told, silent = false }: { told: boolean; silent?: boolean }): void {
    if (this.state === 'down') return
    const before = this.state
    this.state = 'down'
    this.#stopSilence?.()
    this.other.#drop()
    if (silent) {
      this.#drop()
      this.other.#deserted = true
      this.other.#listen(true)
    } else this.cut()
    if (told && before === 'up') this.owner.down(this)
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
    this.#flight.length = Math.floor(this.#world.random() * (this.#flight.length + 1))
    this.#push({ kind: 'end', dueMs: this.#due(1) })
  }

  /** Call when the route is blocked or unblocked, to start the silence timeout or resume delivery. */
  wayChanged(): void {
    for (const channel of this.#lanes.keys()) this.#offerRoom(channel)
    const held = this.#held
    this.#stopTimer?.()
    this.#stopTimer = null
    this.other.#listen(held)
    if (held) return
    // Held messages are retransmitted with fresh latencies.
    this.#lastDueMs = this.#world.nowMs
    this.#flight = this.#flight.map((item) => ({
      ...item,
      dueMs: this.#due(item.kind === 'message' ? item.bytes.length : 1),
    }))
    this.#arm()
  }

  get #held(): boolean {
    const [from, to] = [this.owner.self, this.peer]
    return this.#world.blocked(from, to) || this.#world.frozen(to)
  }

  /** Starts or cancels the silence timeout of the incoming stream. A frozen process does not time out. */
  #listen(held: boolean): void {
    this.#stopSilence?.()
    this.#stopSilence = null
    const { self } = this.owner
    const silent = held || this.#deserted || this.#world.frozen(this.peer)
    if (!silent || this.state === 'down' || this.#world.frozen(self)) return
    const noticedMs = this.#world.silenceMsMax * (1 + this.#world.random() / 5)
    this.#stopSilence = this.#world.after(noticedMs, () => this.end({ told: true }))
  }

  #due(bytes: number): number {
    this.#lastDueMs = Math.max(this.#lastDueMs, this.#world.nowMs + this.#world.delayMs(bytes))
    return this.#lastDueMs
  }

  #push(item: Item): void {
    this.#flight.push(item)
    this.#arm()
  }

  #drop(): void {
    this.#severed = true
    this.#flight = []
    this.#stopTimer?.()
    this.#stopTimer = null
  }

  #arm(): void {
    if (this.#stopTimer !== null || this.#held || this.#flight.length === 0) return
    this.#stopTimer = this.#world.after(this.#flight[0]!.dueMs - this.#world.nowMs, () => {
      this.#stopTimer = null
      if (!this.#held) this.#arrive(this.#flight.shift()!)
      this.#arm()
    })
  }

  #arrive(item: Item): void {
    const { other } = this
    if (item.kind === 'message') this.#free(item.channel, item.bytes.length)
    if (other.state === 'down') return
    if (item.kind === 'end') other.end({ told: true })
    else if (item.kind === 'go') {
      other.state = 'up'
      other.owner.up(other)
    }
    // Copy the bytes, as a socket would.
    else other.owner.message(other, item.channel, item.bytes.slice())
  }

  #free(channel: Channel, bytes: number): void {
    const lane = this.#lanes.get(channel)!
    lane.messages--
    lane.bytes -= bytes
    this.#offerRoom(channel)
  }

  /** Notifies a rejected sender, in a separate step, that the channel is writable. Waits while the sender is frozen. */
  #offerRoom(channel: Channel): void {
    const lane = this.#lanes.get(channel)!
    const { messagesMax, bytesMax } = this.#bounds(channel)
    const roomy = 2 * lane.messages <= messagesMax && 2 * lane.bytes <= bytesMax
    if (!lane.refused || !roomy || this.state !== 'up' || this.#world.frozen(this.owner.self)) return
    lane.refused = false
    this.#world.after(0, () => {
      if (this.state !== 'up') return
      if (this.#world.frozen(this.owner.self)) lane.refused = true
      else this.owner.room(this, channel)
    })
  }
}
