/**
 * A cluster of real replicas on either engine, in virtual time, with in-memory disks and peer links. It records what
 * each log passes to its listener, and fails as soon as two members apply different entries at one index.
 */
import { SeededRandom, TestMachine, TestTime } from '@leasehold/client/testing'
import type { ClientCommand, Command, Reply } from '@leasehold/protocol'
import { INTERNAL_OP, incarnation, OK, peerIdOf, wallMs } from '@leasehold/protocol'
import type { Draft, LogListener, ReplicaEntry, ReplicatedLog } from '@leasehold/server/log'
import { Machine } from '@leasehold/server/machine'
import type { Disk, Random, Transport } from '@leasehold/server/ports'
import { ReplicaLifecycle, type ReplicaOptions } from '@leasehold/server/replica'
import { directoryState, MemoryDisk, openStore, type Store } from '@leasehold/server/storage'
import { acquire } from '../../replica/support/commands.js'
import { RecordingTelemetry } from '../../support/real.js'
import { Inbox } from '../../support/replica-fixture.js'
import { detailOf, tokenOf } from '../../support/replies.js'
import { SEED } from '../../support/seed.js'
import { VirtualNetwork } from '../../support/virtual-network.js'

/** What one process gives to its engine. */
export interface ProcessPorts {
  readonly memberId: string
  readonly address: string
  readonly disk: Disk
  readonly clock: TestMachine
  readonly random: Random
  readonly telemetry: RecordingTelemetry
  readonly fatal: (error: Error) => void
}

/** The engine of one process. */
export interface TestEngine {
  initialize(): Promise<void>
  createLog(store: Store, machine: Machine, transport: Transport): Promise<ReplicatedLog>
  /** The process has ended. */
  release(): void
}

export interface ClusterOptions {
  readonly engine: (ports: ProcessPorts, member: Member) => TestEngine
  readonly replica?: Partial<ReplicaOptions>
  /** Awaited before each step of virtual time, so that real I/O takes no virtual time. */
  readonly beforeStep?: () => Promise<void>
}

export type Applied = Pick<ReplicaEntry, 'index' | 'term' | 'timeMs' | 'member' | 'batch'> & { readonly body: string }

const STEP_MS = 10
const WAIT_MS_MAX = 20_000
const HOUR_MS = 3_600_000

export class Member {
  readonly name: string
  readonly cluster: Cluster
  /** The network between members. A member that shares its name with another one needs a network of its own. */
  network: VirtualNetwork
  disk = new MemoryDisk()
  /** These describe the current process, or the last one. */
  clock!: TestMachine
  log!: ReplicatedLog
  replica!: ReplicaLifecycle
  telemetry = new RecordingTelemetry()
  applied: Applied[] = []
  leaderships: { term: number; baseMs: number }[] = []
  state: 'stopped' | 'starting' | 'running' = 'stopped'
  /** Why the process exited, until a test asks with `exited`. */
  failure: Error | null = null
  #engine: TestEngine | null = null
  readonly #inbox = new Inbox()

  constructor(name: string, cluster: Cluster) {
    this.name = name
    this.cluster = cluster
    this.network = cluster.network
  }

  get ready(): boolean {
    return this.state === 'running' && this.replica.unreadyCause === null
  }

  /** Starts a process, and does not wait for it. */
  launch(): this {
    const { time, random, options } = this.cluster
    const clock = new TestMachine(time)
    const fatal = (error: Error): void => {
      if (this.clock !== clock || this.state === 'stopped') return
      this.failure = error
      this.kill()
    }
    this.clock = clock
    this.state = 'starting'
    this.telemetry = new RecordingTelemetry()
    this.applied = []
    this.leaderships = []
    const { name: memberId, telemetry } = this
    const ports = { memberId, address: `${memberId}:1`, disk: this.disk.mount(), clock, random, telemetry, fatal }
    this.#engine = options.engine(ports, this)
    this.#open(ports, this.#engine).catch(fatal)
    return this
  }

  async start(): Promise<void> {
    this.launch()
    await this.cluster.waitFor(`${this.name} is ready`, () => this.ready)
  }

  /** SIGKILL. With `silent`, peers notice only by timeout. */
  kill(silent = false): void {
    this.state = 'stopped'
    this.clock.kill()
    this.#engine?.release()
    this.disk.crash()
    this.network.crash(this.name, { silent })
  }

  /** SIGTERM. */
  async stop(): Promise<void> {
    await this.cluster.until(this.replica.close())
    this.kill()
  }

  /** Kills the process and replaces its disk with an empty one. */
  wipe(): this {
    this.kill()
    this.disk = new MemoryDisk()
    return this
  }

  /** SIGSTOP for `ms`. */
  freeze(ms: number): void {
    this.clock.stall(ms)
    this.network.freeze(this.name)
    this.cluster.time.after(ms, () => this.network.thaw(this.name))
  }

  /** Waits until the process fails, and returns the message. */
  async exited(): Promise<string> {
    await this.cluster.waitFor(`${this.name} exits`, () => this.failure !== null)
    const { message } = this.failure!
    this.failure = null
    return message
  }

  logged(event: string): number {
    return this.telemetry.logs.filter((line) => line.event === event).length
  }

  /** An entry to append directly to the log. `label` takes the place of its member. */
  draft(label: string, commands: readonly Command[] = [{ op: INTERNAL_OP.noop }]): Draft {
    const stamp = { timeMs: this.replica.state.timeMs, wallMs: wallMs(this.clock.wallMs()) }
    return { ...stamp, member: label, incarnation: incarnation(0), batch: 0, commands }
  }

  submit(command: ClientCommand): Promise<Reply> {
    return this.#inbox.submit(this.replica, command).last
  }

  call(command: ClientCommand): Promise<Reply> {
    return this.cluster.until(this.submit(command))
  }

  /** Acquires a lease for an hour, and returns its token. */
  async acquire(name: string): Promise<number> {
    const reply = await this.call(acquire(name, 'h', { ttlMs: HOUR_MS }))
    if (reply.code !== OK) throw new Error(`${this.name} did not grant ${name}: ${detailOf(reply)}`)
    return tokenOf(reply)
  }

  /** Those of `names` that are held, in a linearizable read. */
  async held(names: readonly string[]): Promise<string[]> {
    await this.cluster.until(this.replica.readBarrier())
    return names.filter((name) => this.replica.state.lease(name))
  }

  async #open(ports: ProcessPorts, engine: TestEngine): Promise<void> {
    if ((await directoryState(ports.disk)) === 'empty') await engine.initialize()
    const machine = new Machine()
    const store = await openStore(ports.disk, { ...ports, tables: machine.tables })
    const { clusterId, directoryId } = store.recovered.identity
    const log = await engine.createLog(store, machine, this.network.transport(peerIdOf(this.name, directoryId)))
    const start = log.start.bind(log)
    log.start = (listener) => start(this.#recording(listener, clusterId))
    this.log = log
    this.replica = new ReplicaLifecycle({ ...ports, ...this.cluster.options.replica, log, store, machine })
    await this.replica.start()
    if (this.clock === ports.clock && this.state === 'starting') this.state = 'running'
  }

  #recording(listener: LogListener, clusterId: string): LogListener {
    const { applied, leaderships } = this
    const [apply, onLeading] = [listener.apply.bind(listener), listener.onLeading.bind(listener)]
    listener.apply = (entry) => {
      const { index, term, timeMs, member, batch } = entry
      applied.push({ index, term, timeMs, member, batch, body: Buffer.from(entry.body).toString('latin1') })
      this.cluster.onApplied(clusterId, applied.at(-1)!)
      apply(entry)
    }
    listener.onLeading = (term, baseMs) => {
      leaderships.push({ term, baseMs })
      onLeading(term, baseMs)
    }
    return listener
  }
}

export class Cluster {
  readonly time = new TestTime()
  readonly random = new SeededRandom(SEED)
  readonly network = this.createNetwork()
  readonly options: ClusterOptions
  readonly members: Member[] = []
  /** Every entry that any member has applied, by cluster id and index. Clear it if the history is meant to fork. */
  readonly entries = new Map<string, Applied>()
  #divergence: Error | null = null

  constructor(options: ClusterOptions) {
    this.options = options
  }

  get running(): Member[] {
    return this.members.filter(({ state }) => state === 'running')
  }
  get leaders(): Member[] {
    return this.running.filter(({ log }) => log.leading)
  }
  get leader(): Member {
    const { leaders } = this
    if (leaders.length !== 1) throw new Error(`there are ${leaders.length} leaders`)
    return leaders[0]!
  }
  get followers(): [Member, Member, ...Member[]] {
    return this.running.filter(({ log }) => !log.leading) as [Member, Member, ...Member[]]
  }

  createNetwork(): VirtualNetwork {
    const { time } = this
    const clock = { monotonicMs: () => time.nowMs, after: time.after.bind(time) }
    return new VirtualNetwork({ clock, random: () => this.random.next() })
  }

  /** Adds a member with an empty disk, and does not start it. */
  add(name = `n${this.members.length + 1}`): Member {
    this.members.push(new Member(name, this))
    return this.members.at(-1)!
  }

  /** Starts `count` more members at the same time. */
  async start(count: number): Promise<this> {
    for (let started = 0; started < count; started++) this.add().launch()
    await this.settled()
    return this
  }

  /** Waits until all members that are not stopped are ready and follow one leader. */
  settled(): Promise<void> {
    return this.waitFor('all members follow one leader', () => {
      const [leader, second] = this.leaders
      const follows = (member: Member): boolean => member.ready && member.log.status.leader === leader?.name
      return (
        leader !== undefined &&
        second === undefined &&
        this.members.every((member) => member.state === 'stopped' || follows(member))
      )
    })
  }

  async advance(ms: number): Promise<void> {
    const untilMs = this.time.nowMs + ms
    while (this.time.nowMs < untilMs) await this.#step()
  }

  async waitFor(what: string, holds: () => boolean): Promise<void> {
    const untilMs = this.time.nowMs + WAIT_MS_MAX
    while (!holds()) {
      if (this.time.nowMs > untilMs) throw new Error(`timed out waiting until ${what}; exits: ${this.failures}`)
      await this.#step()
    }
  }

  async until<T>(promise: Promise<T>): Promise<T> {
    let settled = false
    promise.finally(() => (settled = true)).catch(() => {})
    await this.waitFor('a call returns', () => settled)
    return promise
  }

  /** The exits that no test has asked for. */
  get failures(): string[] {
    return this.members.flatMap(({ name, failure }) => (failure === null ? [] : [`${name}: ${failure.stack}`]))
  }

  onApplied(clusterId: string, entry: Applied): void {
    const key = `${clusterId}/${entry.index}`
    const first = this.entries.get(key) ?? entry
    this.entries.set(key, first)
    if (first.term !== entry.term || first.timeMs !== entry.timeMs || first.body !== entry.body)
      this.#divergence ??= new Error(`two members applied different entries at index ${entry.index}`)
  }

  /** Kills all members. Throws if one has exited unexpectedly. */
  close(): void {
    for (const member of this.members) if (member.state !== 'stopped') member.kill()
    if (this.failures.length > 0) throw new Error(`unexpected exits: ${this.failures}`)
  }

  async #step(): Promise<void> {
    await this.options.beforeStep?.()
    await this.time.advance(STEP_MS)
    if (this.#divergence !== null) throw this.#divergence
  }
}

/** Acquires leases one after the other, so that each has an entry of its own. Returns their names. */
export async function acquireMany(member: Member, prefix: string, count: number): Promise<string[]> {
  const names = Array.from({ length: count }, (_, at) => `${prefix}-${at}`)
  for (const name of names) await member.acquire(name)
  return names
}
