/**
 * In-memory cluster for testing services that use Leasehold. It runs the real server code with an in-memory disk and
 * network and simulated time. The published package includes the server code that it needs.
 */
import { peerIdOf } from '@leasehold/protocol'
import { bootstrapEntry } from '@leasehold/server/machine'
import { bootstrapDirectory, MemoryDisk } from '@leasehold/server/storage'
import { type Client, createClient } from '../client.js'
import { systemEnvironment } from '../core/environment.js'
import type { ClientOptions } from '../types.js'
import { FakeTimerDriver } from './fake-timers.js'
import { type MachineOptions, TestMachine } from './machine.js'
import { type FaultInjection, MEMBER_ID, TestMember } from './member.js'
import { type NetworkOptions, TestNetwork } from './network.js'
import { SeededRandom } from './random.js'
import { TestTime } from './time.js'

/** Options of {@link createTestCluster}. */
export interface TestClusterOptions extends NetworkOptions {
  /**
   * Seeds all randomness. The same seed reproduces the same run.
   * @defaultValue 1
   */
  readonly seed?: number | undefined
  /** Clock settings of the member's machine. */
  readonly member?: MachineOptions | undefined
  /** Faults to inject into the member. */
  readonly tampering?: FaultInjection | undefined
  /**
   * Called as simulated time passes, at least every 10 ms, so that your own fake timers keep pace. It must be
   * synchronous. Close the cluster before you restore the real timers.
   *
   * @example
   * ```ts
   * jest.useFakeTimers()
   * const cluster = await createTestCluster({ advanceTimers: jest.advanceTimersByTime })
   * ```
   */
  readonly advanceTimers?: ((ms: number) => void) | undefined
}

/** Options of {@link TestCluster.client}. */
export interface TestClientOptions extends Omit<ClientOptions, 'endpoints'> {
  /**
   * The simulated machine that the client runs on.
   * @defaultValue a new machine
   */
  readonly machine?: TestMachine | undefined
}

const DIRECTORY_ID = 'd1'
const ENDPOINT = 'http://member.test:7420'
const UNTIL_MS = 3_600_000

/** A single-member cluster in memory, on simulated time. Created by {@link createTestCluster}. */
export class TestCluster implements AsyncDisposable {
  readonly time = new TestTime()
  readonly network: TestNetwork
  readonly disk = new MemoryDisk()
  readonly random: SeededRandom
  readonly #memberOptions: MachineOptions
  readonly #faults: FaultInjection
  readonly #clients: Client[] = []
  #member: TestMember | null = null
  #failure: Error | null = null
  #fakeTimers: FakeTimerDriver | null = null

  private constructor(options: TestClusterOptions) {
    this.network = new TestNetwork(this.time, options)
    this.random = new SeededRandom(options.seed ?? 1)
    this.#memberOptions = options.member ?? {}
    this.#faults = options.tampering ?? {}
  }

  /** Same as {@link createTestCluster}. */
  static async create(options: TestClusterOptions): Promise<TestCluster> {
    const { advanceTimers } = options
    if (advanceTimers !== undefined && typeof advanceTimers !== 'function')
      throw new TypeError(`advanceTimers must be a function such as advanceTimersByTime, not ${String(advanceTimers)}`)
    const cluster = new TestCluster(options)
    const voters = [peerIdOf(MEMBER_ID, DIRECTORY_ID)]
    const configuration = { voters, outgoing: [], learners: [], addresses: { [voters[0]!]: 'member.test:7421' } }
    const identity = { clusterId: 'c0ffee', memberId: MEMBER_ID, directoryId: DIRECTORY_ID }
    await bootstrapDirectory(cluster.disk, identity, bootstrapEntry(configuration))
    await cluster.start()
    if (advanceTimers !== undefined) cluster.#fakeTimers = new FakeTimerDriver(cluster.time, advanceTimers)
    return cluster
  }

  /** The running member, or null while the cluster is stopped. */
  get member(): TestMember | null {
    return this.#member
  }

  /** Creates a simulated machine for clients, with its own clocks. */
  machine(options: MachineOptions = {}): TestMachine {
    return new TestMachine(this.time, options)
  }

  /** Creates a client of this cluster. Closing the cluster also closes the client. */
  client(options: TestClientOptions = {}): Client {
    const { machine = this.machine(), name = 'test', ...rest } = options
    const client = createClient(
      { endpoints: [ENDPOINT], name, ...rest },
      {
        clocks: machine.clocks(),
        dial: this.network.dialler(machine, () => this.#member),
        randomBytes: (count) => this.random.bytes(count),
        channels: systemEnvironment.channels!,
      },
    )
    this.#clients.push(client)
    return client
  }

  /**
   * Advances simulated time by `ms`, running timers as they become due.
   * @throws Any fatal error that would have terminated a real member.
   */
  async advance(ms: number): Promise<void> {
    await this.time.advance(ms)
    if (this.#fakeTimers !== null) await this.#fakeTimers.settle()
    this.#throwIfFailed()
  }

  /**
   * Advances simulated time until `promise` settles, and returns its result.
   * @param limitMs - Maximum simulated time to wait. Defaults to one hour.
   * @throws If the promise rejects or does not settle in time, or if the member had a fatal error.
   */
  async until<T>(promise: Promise<T>, limitMs: number = UNTIL_MS): Promise<T> {
    const value = await this.time.until(promise, limitMs)
    if (this.#fakeTimers !== null) await this.#fakeTimers.settle()
    this.#throwIfFailed()
    return value
  }

  /** Partitions all clients from the cluster until `heal()`. Neither side is notified. */
  partition(): void {
    this.network.partition()
  }
  /** Ends the partition and delivers the messages that it delayed. */
  heal(): void {
    this.network.heal()
  }

  /** Simulates a power failure: unsynced writes are lost and connections break. */
  async stop(): Promise<void> {
    this.#member?.machine.kill()
    this.#member = null
    this.disk.crash()
    this.network.cut('the member is gone')
    await this.time.settle()
  }

  /** Starts the member from the current contents of the disk. */
  async start(): Promise<void> {
    const machine = new TestMachine(this.time, this.#memberOptions)
    const fatal = (error: Error) => {
      if (this.#member?.machine === machine) this.#failure = error
    }
    const started = TestMember.start(this.disk, machine, this.random, fatal, this.#faults)
    this.#member = await this.time.until(started)
  }

  /** Simulates a power failure, then starts the member again. */
  async restart(): Promise<void> {
    await this.stop()
    await this.start()
  }

  /** Closes the clients and the member. Safe to call twice. */
  async close(): Promise<void> {
    this.network.heal()
    for (const client of this.#clients.splice(0)) await this.time.until(client.close())
    this.#fakeTimers?.stop()
    this.#fakeTimers = null
    const member = this.#member
    this.#member = null
    if (member !== null) await this.time.until(member.close())
    this.network.cut('the cluster is closed')
    await this.time.settle()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  #throwIfFailed(): void {
    if (this.#failure === null) return
    const failure = this.#failure
    this.#failure = null
    throw failure
  }
}

// esbuild renames a class that refers to itself.
Object.defineProperty(TestCluster, 'name', { value: 'TestCluster' })

/**
 * Creates an in-memory cluster, and resolves once it is serving. Time passes only during `advance()` and `until()`.
 *
 * @example
 * ```ts
 * await using cluster = await createTestCluster()
 * const lease = await cluster.until(cluster.client().acquire('jobs', { ttl: '10s' }))
 * await cluster.advance(11_000)
 * lease.remainingMs() // 0
 * ```
 */
export function createTestCluster(options: TestClusterOptions = {}): Promise<TestCluster> {
  return TestCluster.create(options)
}
