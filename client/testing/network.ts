/**
 * In-memory network with ordered delivery and per-message latency. A cut closes connections and notifies both sides.
 * A partition silently delays messages until it heals.
 */
import type { Socket as MemberSocket, SocketHandle } from '@leasehold/server/session'
import type { Dial, Socket, SocketEvents } from '../transport/socket.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import type { TestMachine } from './machine.js'
import type { TestTime } from './time.js'

/** Direction of a message: `'up'` is to the member, `'down'` is to the client. */
export type Direction = 'up' | 'down'

/** A listener that accepts in-memory connections. */
export interface Acceptor {
  /** The machine that it runs on. */
  readonly machine: TestMachine
  /** Internal: accepts a connection. */
  accept(socket: MemberSocket): SocketHandle
}

/** Options of {@link TestNetwork}. */
export interface NetworkOptions {
  /**
   * Returns the latency of each message. `bytes` is null for control traffic such as connect, ping and close.
   * @defaultValue no latency
   */
  readonly latencyMs?: ((direction: Direction, bytes: Uint8Array | null) => number) | undefined
}

export const NETWORK_OPTIONS: KnownOptions<NetworkOptions> = { latencyMs: true }

/** One direction of a connection. Delivers messages in order. */
class Pipe {
  readonly #network: TestNetwork
  readonly #direction: Direction
  readonly #to: TestMachine
  #arrivalMs = 0
  /** Messages sent during a partition. */
  readonly #held: { bytes: Uint8Array | null; task: () => void }[] = []
  /** Messages that arrived while the receiver was paused. Null if it is not paused. */
  #unread: (() => void)[] | null = null

  constructor(network: TestNetwork, direction: Direction, to: TestMachine) {
    this.#network = network
    this.#direction = direction
    this.#to = to
  }

  send(bytes: Uint8Array | null, task: () => void): void {
    if (this.#network.partitioned) {
      this.#held.push({ bytes, task })
      return
    }
    const { time } = this.#network
    this.#arrivalMs = Math.max(this.#arrivalMs, time.nowMs + this.#network.latencyMs(this.#direction, bytes))
    const waitMs = this.#arrivalMs - time.nowMs
    const arrive = () => {
      if (this.#unread === null) this.#to.run(task)
      else this.#unread.push(task)
    }
    if (waitMs > 0) time.after(waitMs, arrive)
    else time.soon(arrive)
  }

  release(): void {
    for (const { bytes, task } of this.#held.splice(0)) this.send(bytes, task)
  }

  /** Buffers arriving messages until `resume()`. */
  pause(): void {
    this.#unread ??= []
  }
  resume(): void {
    const unread = this.#unread ?? []
    this.#unread = null
    for (const task of unread) this.#network.time.soon(() => this.#to.run(task))
  }
}

class Connection {
  readonly #network: TestNetwork
  readonly #events: SocketEvents
  readonly #client: TestMachine
  readonly #member: TestMachine
  readonly #up: Pipe
  readonly #down: Pipe
  #handle: SocketHandle | null = null
  #alive = true

  constructor(network: TestNetwork, client: TestMachine, acceptor: Acceptor, events: SocketEvents) {
    this.#network = network
    this.#events = events
    this.#client = client
    this.#member = acceptor.machine
    this.#up = new Pipe(network, 'up', acceptor.machine)
    this.#down = new Pipe(network, 'down', client)
    this.#up.send(null, () => {
      if (!this.#alive) return
      this.#handle = acceptor.accept(this.#memberSide())
      this.#down.send(null, () => this.#alive && events.opened())
    })
  }

  readonly clientSide: Socket = {
    send: (bytes) => this.#up.send(bytes, () => this.#alive && this.#handle?.message(bytes)),
    ping: () => this.#up.send(null, () => this.#down.send(null, () => this.#alive && this.#events.pong())),
    close: () => this.end('closed here'),
    terminate: () => this.end('terminated here'),
    hold: () => {},
  }

  release(): void {
    this.#up.release()
    this.#down.release()
  }

  /** Closes the connection and drops messages in flight. The member is notified after the network latency. */
  end(reason: string): void {
    if (!this.#alive) return
    this.#alive = false
    this.#network.forget(this)
    this.#up.send(null, () => this.#handle?.closed())
    this.#network.time.soon(() => this.#client.run(() => this.#events.ended(reason)))
  }

  #memberSide(): MemberSocket {
    return {
      bufferedBytes: 0,
      send: (bytes, onSent) =>
        this.#down.send(bytes, () => {
          if (!this.#alive) return
          if (onSent !== undefined) this.#member.run(onSent)
          this.#events.message(bytes)
        }),
      close: (code, reason) => {
        this.#down.send(null, () => this.end(`closed by the member: ${reason} (${code})`))
      },
      drop: () => this.end('dropped by the member'),
      pause: () => this.#up.pause(),
      resume: () => this.#up.resume(),
    }
  }
}

/**
 * The simulated network between clients and a member.
 *
 * @example
 * ```ts
 * cluster.network.latencyMs = (direction) => (direction === 'up' ? 5 : 50)
 * cluster.network.cut()
 * ```
 */
export class TestNetwork {
  /** The simulated time in which messages travel. */
  readonly time: TestTime
  /** Returns the latency of each message. May be replaced at any time. */
  latencyMs: NonNullable<NetworkOptions['latencyMs']>
  #partitioned = false
  readonly #connections = new Set<Connection>()
  /** Connections closed during the partition, whose member side has not been notified yet. */
  readonly #ended = new Set<Connection>()

  constructor(time: TestTime, options: NetworkOptions = {}) {
    checkOptionNames('TestNetwork', options, NETWORK_OPTIONS)
    this.time = time
    this.latencyMs = options.latencyMs ?? (() => 0)
  }

  /** Whether messages are being delayed until `heal()`. */
  get partitioned(): boolean {
    return this.#partitioned
  }
  /** Number of open connections. */
  get connections(): number {
    return this.#connections.size
  }

  /** Returns the dial function for a client machine. `acceptor` returns the current listener, or null to refuse. */
  dialler(client: TestMachine, acceptor: () => Acceptor | null): Dial {
    return (endpoint, events) => {
      const listening = acceptor()
      if (listening === null) {
        this.time.soon(() => client.run(() => events.ended(`connection refused by ${endpoint}`)))
        return { send: () => {}, ping: () => {}, close: () => {}, terminate: () => {}, hold: () => {} }
      }
      const connection = new Connection(this, client, listening, events)
      this.#connections.add(connection)
      return connection.clientSide
    }
  }

  /** Delays all messages sent from now until `heal()`. Neither side is notified. */
  partition(): void {
    this.#partitioned = true
  }

  /** Ends the partition and delivers the messages that it delayed. */
  heal(): void {
    this.#partitioned = false
    for (const connection of [...this.#connections, ...this.#ended]) connection.release()
    this.#ended.clear()
  }

  /** Closes every connection. Messages in flight are lost. */
  cut(reason = 'cut'): void {
    for (const connection of [...this.#connections]) connection.end(reason)
  }

  /** Internal: stops tracking a closed connection. Called by the connection itself. */
  forget(connection: Connection): void {
    this.#connections.delete(connection)
    if (this.#partitioned) this.#ended.add(connection)
  }
}
