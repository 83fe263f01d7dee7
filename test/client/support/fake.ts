/** Scripted member on in-memory connections. It speaks the wire protocol, records requests and replies as scripted. */

import { type Client, type ClientOptions, createClient, systemWorld } from '@leasehold/client'
import { SeededRandom, TestMachine, TestNetwork, TestTime } from '@leasehold/client/testing'
import {
  type Criticality,
  decodeHello,
  decodeRequest,
  ERRORS,
  type ErrorCode,
  encodePushes,
  encodeRefused,
  encodeReplies,
  encodeWelcome,
  FRAME_KIND,
  type Hello,
  OK,
  OP,
  OPERATIONS,
  openFrame,
  type Push,
  RequestReader,
  type WireReply,
} from '@leasehold/protocol'
import type { Socket, SocketHandle } from '@leasehold/server/session'

export interface Received {
  readonly op: number
  readonly attempt: number
  readonly id: number
  readonly remainingMs: number
  readonly criticality: Criticality
  readonly fields: readonly unknown[]
  /** 1-based number of the request frame that carried it, counted across connections. */
  readonly frame: number
  readonly connection: FakeConnection
  readonly atMs: number
}

export const acquireOf = ({ fields }: Received) => decodeRequest(OPERATIONS.acquire, fields)
export const requestTokenOf = (acquire: Received) => acquireOf(acquire).request!

export type Answer = readonly [code: number, ...fields: unknown[]]

export const error = (code: ErrorCode, ...fields: unknown[]): Answer => [
  ERRORS[code].wire,
  ...(fields.length > 0 ? fields : ['said the fake', 0]),
]

/** The behavior and recorded state of a scripted member. */
export interface Script {
  readonly time: TestTime
  readonly received: Received[]
  readonly connections: readonly FakeConnection[]
  frames: number
  readonly inFlightMax: number
  readonly memberId?: string
  readonly clusterId: string
  readonly clusterMs: number
  readonly leaderUrl: string | null
  readonly greet: (connection: FakeConnection) => void
  readonly answer: (request: Received) => Answer | null
}

export class FakeConnection implements SocketHandle {
  readonly #script: Script
  readonly #socket: Socket
  readonly #reader = new RequestReader()
  hello: Hello | null = null
  gone = false

  constructor(world: Script, socket: Socket) {
    this.#script = world
    this.#socket = socket
  }

  message(data: Uint8Array | string): void {
    const bytes = data as Uint8Array
    if (openFrame(bytes).kind === FRAME_KIND.hello) {
      this.hello = decodeHello(bytes)
      this.#script.greet(this)
    } else this.#handleRequests(bytes)
  }
  drained(): void {}
  closed(): void {
    this.gone = true
  }

  /** Without `revision`, it is a member of the first release. */
  welcome(revision?: number): void {
    const limits = { frameBytesMax: 1_048_576, frameRequestsMax: 1_024, inFlightMax: this.#script.inFlightMax }
    const { clusterId, clusterMs, leaderUrl, memberId = 'm1' } = this.#script
    const welcome = { clusterId, memberId, term: 1, leaderUrl, clusterMs, limits }
    this.#socket.send(encodeWelcome(revision === undefined ? welcome : { ...welcome, revision }))
    // A member closes the session's older connection. The client notices that later, after the closing handshake.
    for (const older of this.#script.connections)
      if (older !== this && !older.gone && older.hello?.sessionId === this.hello?.sessionId) older.close()
  }
  refuse(code: ErrorCode): void {
    this.#socket.send(encodeRefused(ERRORS[code].wire, 'go away'))
    this.#socket.close(1008, code)
  }
  reply(...replies: WireReply[]): void {
    if (!this.gone) this.#socket.send(encodeReplies(replies))
  }
  push(...pushes: Push[]): void {
    this.#socket.send(encodePushes(pushes))
  }
  send(bytes: Uint8Array): void {
    this.#socket.send(bytes)
  }
  close(): void {
    this.#socket.close(1001, 'going away')
  }

  #handleRequests(bytes: Uint8Array): void {
    const frame = ++this.#script.frames
    const replies: WireReply[] = []
    this.#reader.open(bytes)
    while (this.#reader.next()) {
      const { op, attempt, id, remainingMs, criticality } = this.#reader
      const fields = this.#reader.fields()
      const header = { op, attempt, id, remainingMs, criticality }
      const request = { ...header, fields, frame, connection: this, atMs: this.#script.time.nowMs }
      this.#script.received.push(request)
      const answer = this.#script.answer(request)
      if (answer !== null) replies.push([id, attempt, answer[0], answer.slice(1)])
    }
    if (replies.length > 0) this.reply(...replies)
  }
}

export class FakeWorld implements Script {
  readonly time = new TestTime()
  readonly network = new TestNetwork(this.time)
  readonly machine = new TestMachine(this.time)
  readonly received: Received[] = []
  readonly connections: FakeConnection[] = []
  frames = 0
  inFlightMax = 4_096
  clusterId = 'c1'
  leaderUrl: string | null = null
  clusterMs = 1_000
  /** Warnings emitted by the client. */
  readonly warnings: string[] = []
  /** Number of connection attempts. */
  dials = 0
  /** Whether the member accepts connections. */
  listening = true
  /** Handles a client's handshake. */
  greet: (connection: FakeConnection) => void = (connection) => connection.welcome()
  /** Returns the reply to a request, or null to send none. */
  answer: (request: Received) => Answer | null = (request) => this.obliging(request)
  readonly #ttls = new Map<number, number>()
  #token = 0
  readonly #random = new SeededRandom(7)

  client(options: Partial<ClientOptions> = {}, machine = this.machine): Client {
    const acceptor = {
      machine: new TestMachine(this.time),
      accept: (socket: Socket) => {
        const connection = new FakeConnection(this, socket)
        this.connections.push(connection)
        return connection
      },
    }
    return createClient(
      { endpoints: ['http://fake.test'], name: 'billing', ...options },
      {
        clocks: machine.clocks(),
        dial: this.network.dialler(machine, () => {
          this.dials++
          return this.listening ? acceptor : null
        }),
        randomBytes: (count) => this.#random.bytes(count),
        warn: (detail) => this.warnings.push(detail),
        channels: systemWorld.channels!,
      },
    )
  }

  /** Starts or heals a silent network partition. */
  partition(on: boolean): void {
    if (on) this.network.partition()
    else this.network.heal()
  }

  /** Returns the requests received so far for one operation. */
  got(op: number): Received[] {
    return this.received.filter((request) => request.op === op)
  }

  /** The default script: grants every acquire and renewal, and finds no lease on reads. */
  obliging({ op, fields }: Received): Answer | null {
    switch (op) {
      case OP.acquire: {
        const { holder, ttlMs } = decodeRequest(OPERATIONS.acquire, fields)
        this.#ttls.set(++this.#token, ttlMs)
        return [OK, this.#token, ttlMs, ttlMs, false, holder]
      }
      case OP.renew: {
        const { token } = decodeRequest(OPERATIONS.renew, fields)
        const ttlMs = this.#ttls.get(token) ?? 10_000
        return [OK, token, ttlMs, ttlMs, false, 'holder']
      }
      case OP.release:
      case OP.transfer:
        return [OK, false]
      case OP.time:
        return [OK, this.clusterMs]
      case OP.watch:
        return [OK, `${this.clusterId}.0`]
      case OP.get:
        return error('LEASE_NOT_FOUND')
      case OP.list:
        return [OK, [], null]
      default:
        return [OK]
    }
  }
}
