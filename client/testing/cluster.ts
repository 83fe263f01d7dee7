/**
 * In-memory cluster for testing services that use Leasehold. It runs the real server code with an in-memory disk and
 * network and simulated time. The published package includes the server code that it needs.
 */

import { inspect, types } from 'node:util'
import { peerIdOf } from '@leasehold/protocol'
import { bootstrapEntry } from '@leasehold/server/machine'
import { bootstrapDirectory, MemoryDisk } from '@leasehold/server/storage'
import { assembleWithStreams, Client } from '../client.js'
import { type Core, prepare } from '../core/assemble.js'
import { CLIENT_OPTIONS } from '../core/config.js'
import { systemEnvironment } from '../core/environment.js'
import { BillingLostError } from '../errors.js'
import type { ClientOptions } from '../types.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import { FakeTimerDriver } from './fake-timers.js'
import { MACHINE_OPTIONS, type MachineOptions, TestMachine } from './machine.js'
import { type FaultInjection, MEMBER_ID, TestMember } from './member.js'
import { NETWORK_OPTIONS, type NetworkOptions, TestNetwork } from './network.js'
import { SeededRandom } from './random.js'
import { idleMsOf } from './schedules.js'
import { TestTime } from './time.js'

/** Options of {@link createTestCluster}. */
export interface TestClusterOptions extends NetworkOptions {
  /**
   * Seeds all randomness. The same seed reproduces the same run.
   * @defaultValue 1
   */
  readonly seed?: number | undefined
  /**
   * The date at which simulated time starts, on every machine that has no `wallMs` of its own: a Date, or a Unix time
   * in milliseconds.
   * @defaultValue 2026-01-01T00:00:00Z
   */
  readonly startAt?: Date | number | undefined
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

const OPTIONS: KnownOptions<TestClusterOptions> = {
  ...NETWORK_OPTIONS,
  seed: true,
  startAt: true,
  member: true,
  tampering: true,
  advanceTimers: true,
}
const FAULT_OPTIONS: KnownOptions<FaultInjection> = { log: true, replica: true }
const TEST_CLIENT_OPTIONS: KnownOptions<TestClientOptions> = { ...CLIENT_OPTIONS, machine: true }

const DIRECTORY_ID = 'd1'
const ENDPOINT = 'http://member.test:7420'
const UNTIL_MS = 3_600_000
/**
 * How long `advanceTo` runs normally before its jump, so that requests in flight finish, and after it, so that clients
 * reconnect and the new term stops holding back expiry.
 */
const MARGIN_MS = 5_000
/** A jump ends this long before a schedule's run, so that its workers reconnect in time. The next one waits for a `step`. */
const RUN_MS = { lead: 1_000, step: 250 } as const

interface TestClient {
  readonly client: Client
  readonly machine: TestMachine
  readonly core: Core
}

function unixMsOf(date: unknown, what: string): number {
  const ms = types.isDate(date) ? date.getTime() : date
  if (typeof ms === 'number' && Number.isInteger(ms) && new Date(ms).getTime() >= 0) return ms
  throw new TypeError(`${what} must be a Date or a Unix time in whole milliseconds, from 1970 on, not ${inspect(date)}`)
}

/** A single-member cluster in memory, on simulated time. Created by {@link createTestCluster}. */
export class TestCluster implements AsyncDisposable {
  /** The simulated time that all machines share. */
  readonly time = new TestTime()
  /** The network between the clients and the member. */
  readonly network: TestNetwork
  /** The member's disk, in memory. */
  readonly disk = new MemoryDisk()
  /** The source of all randomness, from `seed`. */
  readonly random: SeededRandom
  readonly #startMs: number | undefined
  readonly #memberOptions: MachineOptions
  readonly #faults: FaultInjection
  readonly #clients: TestClient[] = []
  #member: TestMember | null = null
  /** What `advanceTo` has skipped without a restart, on the member's clock. */
  #jumpedMs = 0
  #failure: Error | null = null
  #fakeTimers: FakeTimerDriver | null = null

  private constructor(options: TestClusterOptions) {
    this.network = new TestNetwork(this.time, { latencyMs: options.latencyMs })
    this.random = new SeededRandom(options.seed ?? 1)
    this.#startMs = options.startAt === undefined ? undefined : unixMsOf(options.startAt, 'startAt')
    this.#memberOptions = options.member ?? {}
    this.#faults = options.tampering ?? {}
  }

  /** Same as {@link createTestCluster}. */
  static async create(options: TestClusterOptions): Promise<TestCluster> {
    checkOptionNames('createTestCluster', options, OPTIONS)
    checkOptionNames('member', options.member, MACHINE_OPTIONS)
    checkOptionNames('tampering', options.tampering, FAULT_OPTIONS)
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
    checkOptionNames('machine', options, MACHINE_OPTIONS)
    return new TestMachine(this.time, { ...options, wallMs: options.wallMs ?? this.#startMs })
  }

  /** Creates a client of this cluster. Closing the cluster also closes the client. */
  client(options: TestClientOptions = {}): Client {
    checkOptionNames('client', options, TEST_CLIENT_OPTIONS)
    const { machine = this.machine(), name = 'test', ...rest } = options
    const setup = prepare(
      { endpoints: [ENDPOINT], name, ...rest },
      {
        clocks: machine.clocks(),
        dial: this.network.dialler(machine, () => this.#member),
        randomBytes: (count) => this.random.bytes(count),
        channels: systemEnvironment.channels!,
      },
    )
    const core = assembleWithStreams(setup)
    const client = new Client(core)
    this.#clients.push({ client, machine, core })
    return client
  }

  /**
   * Advances simulated time by `ms`, running every timer. For days, use {@link TestCluster.advanceTo}.
   * @throws Any fatal error that would have terminated a real member.
   */
  async advance(ms: number): Promise<void> {
    await this.time.advance(ms)
    if (this.#fakeTimers !== null) await this.#fakeTimers.settle()
    this.#throwIfFailed()
  }

  /**
   * Advances simulated time until the member's clock shows `date`, in the same real time however far away that is. All
   * but the first and last 5 s are skipped, as if every client were paused meanwhile: windows end, rates refill, leases
   * expire even if they were being renewed, and clients reconnect. A stopped cluster stays stopped.
   *
   * The runs of schedules are not skipped: time passes normally from just before each until it has ended.
   *
   * @param date - A Date, or a Unix time in milliseconds.
   * @throws If `date` has passed, or if the member had a fatal error.
   * @example
   * ```ts
   * const cluster = await createTestCluster({ startAt: new Date('2031-01-15') })
   * await cluster.advanceTo(new Date('2031-02-01'))
   * ```
   */
  async advanceTo(date: Date | number): Promise<void> {
    const dateMs = unixMsOf(date, 'the date of advanceTo')
    const machine = this.#member?.machine ?? this.machine(this.#memberOptions)
    if (dateMs < machine.wallMs()) {
      const [to, now] = [dateMs, machine.wallMs()].map((ms) => new Date(ms).toISOString())
      throw new RangeError(`cannot advance to ${to}: it is already ${now}; pass a later date, or an earlier startAt`)
    }
    const leftMs = () => Math.max(0, (dateMs - machine.wallMs()) / (this.#memberOptions.rate ?? 1))
    if (leftMs() > 3 * MARGIN_MS) await this.advance(MARGIN_MS)
    while (leftMs() > 2 * MARGIN_MS) {
      const [toEndMs, toRunMs] = [leftMs() - MARGIN_MS, this.#schedulesIdleMs() - RUN_MS.lead]
      if (toEndMs <= toRunMs) await this.#skip(Math.floor(toEndMs))
      else if (toRunMs >= MARGIN_MS) await this.#skipToRun(Math.floor(toRunMs))
      else await this.advance(RUN_MS.step)
    }
    // Rounding can leave a clock with another rate just short of the date.
    do await this.advance(leftMs())
    while (leftMs() > 0)
  }

  /** The simulated time until a worker of any schedule has something to do, and can do it. */
  #schedulesIdleMs(): number {
    const member = this.#member
    let idleMs = Number.POSITIVE_INFINITY
    if (member === null || this.network.partitioned) return idleMs
    for (const { machine, core } of this.#clients) {
      for (const name of machine.killed ? [] : core.schedules)
        idleMs = Math.min(idleMs, Math.max(machine.blockedMs, idleMsOf(member, name) / (this.#memberOptions.rate ?? 1)))
    }
    return idleMs
  }

  /** Restarts the member around the skip. Its new term holds back expiry, so that holders release and count as no crash. */
  async #skip(ms: number): Promise<void> {
    const member = this.#member
    if (member === null) return this.time.skip(ms)
    const endMs = this.time.nowMs + ms
    this.#member = null
    await this.time.until(member.close())
    this.network.cut('the member is restarting')
    this.time.skip(Math.max(0, endMs - this.time.nowMs))
    await this.#start(member.machine, Math.round(ms * (this.#memberOptions.rate ?? 1)))
  }

  /** A restart reads the whole log, which is slow for hundreds of runs. So it is left out if no lease needs it. */
  async #skipToRun(ms: number): Promise<void> {
    if (this.#clients.some(({ core }) => core.grants.all().length > 0)) return this.#skip(ms)
    this.network.cut('time was skipped')
    this.time.skip(ms)
    this.#jumpedMs += ms * (this.#memberOptions.rate ?? 1)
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
    await this.#start(this.machine(this.#memberOptions), 0)
  }

  async #start(machine: TestMachine, skippedMs: number): Promise<void> {
    const fatal = (error: Error) => {
      if (this.#member?.machine === machine) this.#failure = error
    }
    const started = TestMember.start(
      this.disk,
      machine,
      this.random,
      fatal,
      this.#faults,
      skippedMs,
      () => this.#jumpedMs,
    )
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
    for (const { client, machine } of this.#clients.splice(0)) {
      // The bill ends with the cluster.
      const closed = client.close().catch((error: unknown) => {
        if (!(error instanceof BillingLostError)) throw error
      })
      // Nothing runs on a killed machine, so its clients may never finish closing.
      if (!machine.killed) await this.time.until(closed)
    }
    this.#fakeTimers?.stop()
    this.#fakeTimers = null
    const member = this.#member
    this.#member = null
    if (member !== null) await this.time.until(member.close())
    this.network.cut('the cluster is closed')
    await this.time.settle()
  }

  /** Same as {@link TestCluster.close}. */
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
 * Creates an in-memory cluster, and resolves once it is serving. Time passes only during `advance()`,
 * `advanceTo()` and `until()`.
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
