/**
 * An in-memory cluster of three members. Each runs the real state machine, log, store, replica and sessions with its
 * own disk and clock. Members use a virtual network, and real clients connect in memory. The test controls time, so the
 * same seed gives the same run.
 */
import { type Client, type ClientOptions, createClient } from '@leasehold/client'
import { type Acceptor, SeededRandom, TestMachine, TestNetwork, TestTime } from '@leasehold/client/testing'
import { peerIdOf } from '@leasehold/protocol'
import { createIntake, type Intake } from '@leasehold/server/intake'
import { RaftLog } from '@leasehold/server/log'
import { bootstrapEntry, type Entry, Machine } from '@leasehold/server/machine'
import { silent } from '@leasehold/server/ports'
import { createReplica, type Replica } from '@leasehold/server/replica'
import { createSessions, type Sessions, type Socket, type SocketHandle } from '@leasehold/server/session'
import { bootstrapDirectory, MemoryDisk, openStore, type Store } from '@leasehold/server/storage'
import { Authenticator } from '#server/access/index.js'
import { VirtualNetwork } from './virtual-network.js'

const NAMES = ['n1', 'n2', 'n3'] as const
const directoryOf = (name: string): string => `d-${name}`
const peerOf = (name: string) => peerIdOf(name, directoryOf(name))

function initialEntry(): Entry {
  const addresses = Object.fromEntries(NAMES.map((name) => [peerOf(name), `${name}:1`]))
  return bootstrapEntry({ voters: NAMES.map(peerOf), outgoing: [], learners: [], addresses })
}

/** One process of a member. */
class MemberProcess implements Acceptor {
  readonly machine: TestMachine
  readonly state: Machine
  readonly store: Store
  readonly replica: Replica
  readonly intake: Intake
  readonly sessions: Sessions
  readonly #authenticator: Authenticator

  constructor(machine: TestMachine, state: Machine, store: Store, replica: Replica, random: SeededRandom) {
    this.machine = machine
    this.state = state
    this.store = store
    this.replica = replica
    const shared = { replica, clock: machine, telemetry: silent }
    this.intake = createIntake({ ...shared, random })
    this.#authenticator = new Authenticator(shared)
    const info = {
      get leaderUrl() {
        return replica.state.members.find(({ id }) => id === replica.status.leader)?.url ?? null
      },
    }
    this.sessions = createSessions({ ...shared, intake: this.intake, info })
  }

  accept(socket: Socket): SocketHandle {
    return this.sessions.accept(socket, (credential, name) =>
      this.#authenticator.identify({ address: 'test', tlsPeer: null }, credential, name),
    )
  }
}

export class TrioMember {
  readonly name: string
  readonly url: string
  readonly disk = new MemoryDisk()
  /** The network between this member and its clients. */
  readonly network: TestNetwork
  readonly #trio: Trio
  running: MemberProcess | null = null

  constructor(name: string, trio: Trio) {
    this.name = name
    this.url = `http://${name}.test`
    this.#trio = trio
    this.network = new TestNetwork(trio.time)
  }

  get replica(): Replica {
    return this.running!.replica
  }

  async bootstrap(): Promise<void> {
    await bootstrapDirectory(
      this.disk,
      { clusterId: 'trio', memberId: this.name, directoryId: directoryOf(this.name) },
      initialEntry(),
    )
  }

  async start(): Promise<void> {
    const { time, random, links } = this.#trio
    const clock = new TestMachine(time)
    const fatal = (error: Error) => {
      if (this.running?.machine === clock) this.#trio.fatals.push(error)
    }
    const state = new Machine()
    const shared = { clock, random, telemetry: silent, fatal }
    const store = await openStore(this.disk.mount(), { tables: state.tables, fatal, memberId: this.name })
    const log = new RaftLog({ ...shared, store, transport: links.transport(peerOf(this.name)) })
    const url = this.url
    const replica = await createReplica({ ...shared, log, store, machine: state, memberId: this.name, url })
    this.running = new MemberProcess(clock, state, store, replica, random)
  }

  /** Simulates SIGKILL: unsynced writes are lost, and connections and links break. */
  async kill(): Promise<void> {
    this.running!.machine.kill()
    this.running = null
    this.disk.crash()
    this.#trio.links.crash(this.name)
    this.network.cut('killed')
    await this.#trio.time.settle()
  }

  /** Simulates SIGSTOP for `ms`. Peers and clients are not notified. */
  pause(ms: number): void {
    const { links, time } = this.#trio
    this.running!.machine.sleep(ms)
    links.freeze(this.name)
    this.network.partition()
    time.after(ms, () => {
      links.thaw(this.name)
      this.network.heal()
    })
  }

  /** Partitions this member from its peers, but not from its clients. */
  isolate(): void {
    this.#trio.links.isolate(this.name, NAMES)
  }

  /** Simulates SIGTERM: drains sessions, finishes accepted requests and shuts down. */
  async stop(): Promise<void> {
    const { running } = this
    if (running === null) return
    running.intake.drain()
    running.sessions.drain()
    await this.#trio.until(this.#drained(running))
    running.sessions.close()
    running.intake.close()
    await this.#trio.until(running.replica.close())
    this.running = null
    this.network.cut('stopped')
  }

  async #drained({ intake, machine }: MemberProcess): Promise<void> {
    for (let tries = 0; intake.inFlight > 0 && tries < 100; tries++)
      await new Promise<void>((resolve) => void machine.after(5, resolve))
  }
}

export class Trio {
  readonly time = new TestTime()
  readonly random: SeededRandom
  readonly links: VirtualNetwork
  readonly members: readonly TrioMember[]
  readonly fatals: Error[] = []
  readonly #clients: Client[] = []

  private constructor(seed: number) {
    const { time } = this
    this.random = new SeededRandom(seed)
    const clock = {
      monotonicMs: () => time.nowMs,
      after: (delayMs: number, task: () => void) => time.after(delayMs, task),
    }
    this.links = new VirtualNetwork({ clock, random: () => this.random.next() })
    this.members = NAMES.map((name) => new TrioMember(name, this))
  }

  /** Resolves once all three members are ready. */
  static async serving(seed = 1): Promise<Trio> {
    const trio = new Trio(seed)
    for (const member of trio.members) await member.bootstrap()
    await trio.until(Promise.all(trio.members.map((member) => member.start())))
    while (!trio.members.every(({ replica }) => replica.ready)) await trio.advance(10)
    return trio
  }

  get leader(): TrioMember {
    const leader = this.members.find(({ running, name }) => running?.replica.status.leader === name)
    if (leader === undefined) throw new Error('there is no leader')
    return leader
  }
  get followers(): TrioMember[] {
    const { leader } = this
    return this.members.filter((member) => member !== leader)
  }

  /** Creates a client whose endpoints are the members in `at`. It may connect to any of them first. */
  client(options: Partial<ClientOptions> = {}, at: readonly TrioMember[] = this.members): Client {
    const machine = new TestMachine(this.time)
    const client = createClient(
      { endpoints: at.map(({ url }) => url), name: 'test', ...options },
      {
        clocks: machine.clocks(),
        dial: (url, events) => {
          const member = this.members.find((one) => one.url === url)!
          return member.network.dialler(machine, () => member.running)(url, events)
        },
        randomBytes: (count) => this.random.bytes(count),
      },
    )
    this.#clients.push(client)
    return client
  }

  /** Creates a client that is connected to the given member. */
  async clientAt(member: TrioMember, options: Partial<ClientOptions> = {}): Promise<Client> {
    for (;;) {
      const before = member.network.connections
      const client = this.client(options)
      await this.until(client.ready())
      if (member.network.connections > before) return client
      await this.until(client.close())
    }
  }

  async advance(ms: number): Promise<void> {
    await this.time.advance(ms)
    this.#throwIfFatal()
  }

  async until<T>(promise: Promise<T>, limitMs = 600_000): Promise<T> {
    const value = await this.time.until(promise, limitMs)
    this.#throwIfFatal()
    return value
  }

  async close(): Promise<void> {
    this.links.heal()
    for (const client of this.#clients.splice(0)) await this.time.until(client.close())
    for (const member of this.members) await member.stop()
    await this.time.settle()
  }

  #throwIfFatal(): void {
    const [fatal] = this.fatals
    if (fatal !== undefined) throw fatal
  }
}
