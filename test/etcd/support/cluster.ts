/**
 * A `MemoryCluster` for comparing engines. It records what each log passes to its listener, and fails as soon as two
 * members apply different entries at one index. A fatal error ends the process, as on a real server.
 */
import { type Command, INTERNAL_OP, incarnation, OK, wallMs } from '@leasehold/protocol'
import type { Draft, ReplicaEntry, ReplicatedLog } from '@leasehold/server/log'
import { acquire } from '../../replica/support/commands.js'
import { MemoryCluster, type MemoryClusterOptions, virtualNetwork } from '../../support/memory-cluster.js'
import { MemoryMember, type ProcessPorts, type TestEngine } from '../../support/memory-member.js'
import { RecordingTelemetry } from '../../support/real.js'
import { detailOf, tokenOf } from '../../support/replies.js'
import { SEED } from '../../support/seed.js'
import type { VirtualNetwork } from '../../support/virtual-network.js'

export interface ClusterOptions extends Pick<MemoryClusterOptions, 'replica'> {
  readonly engine: (ports: ProcessPorts, member: Member) => TestEngine
  /** Awaited before each step of virtual time, so that real I/O takes no virtual time. */
  readonly beforeStep?: () => Promise<void>
}

export type Applied = Pick<ReplicaEntry, 'index' | 'term' | 'timeMs' | 'member' | 'batch'> & { readonly body: string }

const STEP_MS = 10
const HOUR_MS = 3_600_000

export class Member extends MemoryMember {
  declare readonly cluster: Cluster
  /** A member that shares its name with another one needs a network of its own. */
  declare network: VirtualNetwork
  // These describe the current process, or the last one.
  override telemetry = new RecordingTelemetry()
  applied: Applied[] = []
  leaderships: { term: number; baseMs: number }[] = []
  /** Why the process exited, until a test asks with `exited`. */
  failure: Error | null = null

  get ready(): boolean {
    return this.up && this.replica.unreadyCause === null
  }

  /** Starts a process, and does not wait for it. */
  launch(): this {
    this.telemetry = new RecordingTelemetry()
    this.applied = []
    this.leaderships = []
    const starts = this.starts + 1
    this.open().catch((error: Error) => this.starts === starts && this.state !== 'stopped' && this.onFatal(error))
    return this
  }

  override async start(): Promise<void> {
    this.launch()
    await this.cluster.waitFor(`${this.name} is ready`, () => this.ready)
  }

  override async stop(): Promise<void> {
    await super.stop()
    this.kill()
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

  /** Records the entries and leaderships that `log` passes to its listener. */
  record(log: ReplicatedLog, clusterId: string): ReplicatedLog {
    const { applied, leaderships } = this
    const start = log.start.bind(log)
    log.start = (listener) => {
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
      return start(listener)
    }
    return log
  }

  protected override onFatal(error: Error): void {
    this.failure = error
    this.kill()
  }
}

export class Cluster extends MemoryCluster<VirtualNetwork, Member> {
  /** Every entry that any member has applied, by cluster id and index. Clear it if the history is meant to fork. */
  readonly entries = new Map<string, Applied>()
  readonly #beforeStep: ClusterOptions['beforeStep']

  constructor({ engine, beforeStep, ...options }: ClusterOptions) {
    const recorded = (ports: ProcessPorts, member: Member): TestEngine => {
      const inner = engine(ports, member)
      const createLog: TestEngine['createLog'] = async (store, ...rest) =>
        member.record(await inner.createLog(store, ...rest), store.recovered.identity.clusterId)
      return { ...inner, createLog }
    }
    super({ ...options, engine: recorded, seed: SEED, stepMs: STEP_MS }, virtualNetwork)
    this.#beforeStep = beforeStep
  }

  get leaders(): Member[] {
    return this.running.filter(({ log }) => log.leading)
  }
  override get leader(): Member {
    const { leaders } = this
    if (leaders.length !== 1) throw new Error(`there are ${leaders.length} leaders`)
    return leaders[0]!
  }
  override get followers(): [Member, Member, ...Member[]] {
    return this.running.filter(({ log }) => !log.leading) as [Member, Member, ...Member[]]
  }

  /** Starts `count` more members at the same time. */
  override async start(count: number): Promise<this> {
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

  override async advance(ms: number): Promise<void> {
    for (const untilMs = this.time.nowMs + ms; this.time.nowMs < untilMs; await super.advance(STEP_MS))
      await this.#beforeStep?.()
  }

  /** Takes at least one step. */
  override async until<T>(promise: Promise<T>): Promise<T> {
    promise.catch(() => {})
    await this.advance(STEP_MS)
    return super.until(promise)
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
      this.fatals.push(new Error(`two members applied different entries at index ${entry.index}`))
  }

  /** Kills all members. Throws if one has exited unexpectedly. */
  override async close(): Promise<void> {
    for (const member of this.members) if (member.state !== 'stopped') member.kill()
    if (this.failures.length > 0) throw new Error(`unexpected exits: ${this.failures}`)
  }

  protected override createMember(name: string): Member {
    return new Member(name, this)
  }
}

/** Acquires leases one after the other, so that each has an entry of its own. Returns their names. */
export async function acquireMany(member: Member, prefix: string, count: number): Promise<string[]> {
  const names = Array.from({ length: count }, (_, at) => `${prefix}-${at}`)
  for (const name of names) await member.acquire(name)
  return names
}
