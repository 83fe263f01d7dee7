/**
 * Scripted multi-member cluster on in-memory connections. Members share one state, and each can be made unreachable,
 * unresponsive, draining, without quorum, or part of another cluster. Grants are recorded to detect double execution.
 */
import { type Client, type ClientOptions, createClient } from '@leasehold/client'
import { SeededRandom, TestMachine, TestNetwork, TestTime } from '@leasehold/client/testing'
import type { ErrorCode } from '@leasehold/protocol'
import { chainedFields, decodeRequest, ERRORS, OFFERED, OK, OP, OPERATIONS, QUEUED } from '@leasehold/protocol'
import type { Socket } from '@leasehold/server/session'
import { event } from '../../support/event.js'
import { type Answer, acquireOf, error, FakeConnection, type Received, type Script } from './fake.js'

interface Waiting {
  readonly name: string
  at: Received
}

/** State shared by all members: leases, wait queues, deduplication records and events. */
export class FakeState {
  readonly #tokens = new Map<string, number>()
  readonly #outcomes = new Map<unknown, Answer>()
  readonly waiting = new Map<unknown, Waiting>()
  readonly #events: string[] = []
  readonly #watches = new Set<{ request: Received; sent: number }>()
  readonly #time: TestTime
  #token = 0
  /** Sequence numbers of granted acquires, in order. A duplicate means that a request was executed twice. */
  readonly executed: unknown[] = []

  constructor(time: TestTime) {
    this.#time = time
  }

  execute(request: Received): Answer {
    const { op, fields } = request
    switch (op) {
      case OP.acquire:
        return this.#acquire(request)
      case OP.renew:
      case OP.release:
        return this.#byToken(request)
      case OP.watch:
        return this.#watch(request)
      case OP.time:
        return [OK, 1_000]
      case OP.get: {
        const { name } = decodeRequest(OPERATIONS.get, fields)
        const token = this.#tokens.get(name)
        return token === undefined ? error('LEASE_NOT_FOUND') : [OK, [name, 'h', token, 1_000, 500, 'held', 0, null]]
      }
      default:
        return [OK]
    }
  }

  /** Releases the lease on behalf of another holder, and offers it to the first waiter. */
  free(name: string): void {
    this.#tokens.delete(name)
    for (const [seq, waiting] of this.waiting) {
      if (waiting.name !== name) continue
      this.waiting.delete(seq)
      const { connection, id, attempt } = waiting.at
      const answer = this.#grant(seq, name, OFFERED)
      connection.reply([id, attempt, answer[0], answer.slice(1)])
      return
    }
  }

  hold(name: string): void {
    this.#tokens.set(name, ++this.#token)
  }

  /** Appends an event and pushes it to every watch whose connection is open. */
  event(name: string): void {
    this.#events.push(name)
    for (const watch of this.#watches) this.#catchUp(watch)
  }

  #acquire(request: Received): Answer {
    const { name, ttlMs, waitMs, request: token } = acquireOf(request)
    const seq = token!.key
    const before = this.#outcomes.get(seq)
    if (before !== undefined) return before
    const waiting = this.waiting.get(seq)
    if (waiting !== undefined) waiting.at = request
    else if (this.#tokens.has(name) && waitMs > 0) this.waiting.set(seq, { name, at: request })
    else if (this.#tokens.has(name)) return error('LEASE_HELD', 'x', 500, null, false)
    else return this.#grant(seq, name, OK, ttlMs)
    return [QUEUED, 7]
  }

  #grant(seq: unknown, name: string, code: number, ttlMs = 10_000): Answer {
    const token = ++this.#token
    this.executed.push(seq)
    this.#tokens.set(name, token)
    const answer: Answer = code === OK ? [OK, token, ttlMs, ttlMs, false, 'h'] : [OFFERED, token, 3_000, ttlMs, false]
    this.#outcomes.set(seq, answer)
    return answer
  }

  #byToken({ op, fields }: Received): Answer {
    const { name, token } = decodeRequest(op === OP.renew ? OPERATIONS.renew : OPERATIONS.release, fields)
    const mine = this.#tokens.get(name) === token
    if (op === OP.renew) return mine ? [OK, token, 10_000, 10_000, false, 'h'] : error('LEASE_LOST', token, 'released')
    if (mine) this.#tokens.delete(name)
    return [OK, !mine]
  }

  #watch(request: Received): Answer {
    const { cursor } = decodeRequest(OPERATIONS.watch, request.fields)
    const from = cursor === null ? this.#events.length : Number(cursor.split('.')[1])
    const watch = { request, sent: from }
    this.#watches.add(watch)
    this.#time.soon(() => this.#catchUp(watch))
    return [OK, `c1.${from}`]
  }

  #catchUp(watch: { request: Received; sent: number }): void {
    if (watch.request.connection.gone) this.#watches.delete(watch)
    if (!this.#watches.has(watch)) return
    for (; watch.sent < this.#events.length; watch.sent++) {
      const seq = watch.sent + 1
      watch.request.connection.push([
        'event',
        watch.request.id,
        `c1.${seq}`,
        chainedFields(event(seq, this.#events[watch.sent]!)),
      ])
    }
  }
}

export class FakeMember implements Script {
  readonly url: string
  readonly time: TestTime
  readonly network: TestNetwork
  readonly received: Received[] = []
  readonly connections: FakeConnection[] = []
  readonly #state: FakeState
  frames = 0
  inFlightMax = 4_096
  clusterId = 'c1'
  clusterMs = 1_000
  leaderUrl: string | null = null
  /** Whether the member accepts connections. */
  listening = true
  /** How long a client's socket takes to open, as with a slow TLS handshake. */
  openMs = 0
  /** What the clients' sockets report as received. A test raises it to simulate part of a large message. */
  partialBytes = 0
  /** Time of each connection attempt. */
  readonly dialsMs: number[] = []
  greet = (connection: FakeConnection): void => connection.welcome()
  answer: (request: Received) => Answer | null

  constructor(url: string, time: TestTime, state: FakeState) {
    this.url = url
    this.time = time
    this.network = new TestNetwork(time)
    this.#state = state
    this.answer = (request) => state.execute(request)
  }

  get memberId(): string {
    return new URL(this.url).hostname
  }
  get dials(): number {
    return this.dialsMs.length
  }
  /** Connections that are open. */
  get open(): FakeConnection[] {
    return this.connections.filter((connection) => !connection.gone)
  }
  /** Returns the requests that this member received for one operation. */
  got(op: number): Received[] {
    return this.received.filter((request) => request.op === op)
  }

  accept(socket: Socket): FakeConnection {
    const connection = new FakeConnection(this, socket)
    this.connections.push(connection)
    return connection
  }

  /** Simulates a crash: connections break, and new ones are refused. */
  kill(): void {
    this.listening = false
    this.network.cut('killed')
  }
  /** Stops responding but keeps connections open. */
  freeze(on = true): void {
    if (on) this.network.partition()
    else this.network.heal()
  }
  /** Executes requests but drops the replies. */
  mute(): void {
    this.answer = (request) => {
      this.#state.execute(request)
      return null
    }
  }
  refuse(code: ErrorCode): void {
    this.answer = () => error(code)
  }
  serve(): void {
    this.answer = (request) => this.#state.execute(request)
  }
  /** Sends an `away` push on every session, which asks the client to use another member. */
  sendAway(code: ErrorCode, leaderUrl: string | null = null): void {
    for (const connection of this.open) connection.push(['away', ERRORS[code].wire, leaderUrl, 'said the fake'])
  }
}

export class FakeCluster {
  /** An endpoint that accepts every connection, and passes it to the members in turn. */
  static readonly BALANCER = 'http://balancer.test'
  readonly time = new TestTime()
  readonly machine = new TestMachine(this.time)
  readonly state = new FakeState(this.time)
  readonly members: readonly FakeMember[]
  readonly warnings: string[] = []
  readonly #random: SeededRandom

  constructor(count = 3, seed = 7) {
    this.#random = new SeededRandom(seed)
    this.members = Array.from(
      { length: count },
      (_, i) => new FakeMember(`http://m${i + 1}.test`, this.time, this.state),
    )
  }

  client(options: Partial<ClientOptions> = {}): Client {
    const endpoints = this.members.map(({ url }) => url)
    return createClient(
      { endpoints, name: 'billing', ...options },
      {
        clocks: this.machine.clocks(),
        dial: (url, events) => {
          const balanced = url === FakeCluster.BALANCER
          const member = balanced
            ? this.members[this.dials % this.members.length]!
            : this.members.find((one) => one.url === url)!
          if (balanced) this.time.soon(() => events.reached?.())
          member.dialsMs.push(this.time.nowMs)
          const acceptor = { machine: new TestMachine(this.time), accept: (socket: Socket) => member.accept(socket) }
          const opened = (): unknown => this.time.after(member.openMs, () => events.opened())
          const dial = member.network.dialler(this.machine, () => (member.listening ? acceptor : null))
          const socket = dial(url, member.openMs === 0 ? events : { ...events, opened })
          return { ...socket, receivedBytes: () => member.partialBytes }
        },
        randomBytes: (bytes) => this.#random.bytes(bytes),
        warn: (detail) => this.warnings.push(detail),
      },
    )
  }

  /** The member that the client is connected to. Assumes a single client. */
  get used(): FakeMember {
    return this.members.find((member) => member.open.length > 0)!
  }
  /** All members except `used`. */
  get unused(): FakeMember[] {
    return this.members.filter((member) => member !== this.used)
  }
  get dials(): number {
    return this.members.reduce((sum, member) => sum + member.dials, 0)
  }
}
