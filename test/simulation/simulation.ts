/**
 * One seeded simulation. Members and clients run while faults are injected. Then all faults are healed, every request
 * must complete, and all members must converge.
 */

import { type ChainedEvent, historySeq } from '@leasehold/protocol'
import { countEvents } from '@leasehold/server/storage'
import { LOG_LIMITS } from '#server/log/index.js'
import { type AllowanceCounts, NO_ALLOWANCE_COUNTS } from '../chaos/allowance-checker.js'
import { PoolOracle } from '../machine/model/pools.js'
import { VirtualNetwork } from '../support/virtual-network.js'
import { CommittedLog, type WatchedMachine } from './checkers/committed-log.js'
import { digestTables } from './checkers/digest.js'
import { ExpiryChecker } from './checkers/expiry.js'
import { ClientHistory, checkHistory } from './checkers/history.js'
import { Invariants, type Violation } from './checkers/invariant.js'
import { LeadershipChecker } from './checkers/leadership.js'
import { LivenessTracker, SAMPLE_EVERY_MS, type Times } from './checkers/liveness.js'
import { MutualExclusionChecker } from './checkers/mutual-exclusion.js'
import type { Engine, EngineDeps, EngineName } from './engines/engine.js'
import { EtcdEngine } from './engines/etcd-engine.js'
import { RaftEngine } from './engines/raft-engine.js'
import { Connection, type ConnectionDeps, type ConnectionListener, read } from './env/connection.js'
import { describeMember } from './env/describe-member.js'
import { Member } from './env/member.js'
import { Prng } from './env/prng.js'
import { Scheduler } from './env/scheduler.js'
import { Trace } from './env/trace.js'
import type { FaultCounts, FaultKind } from './nemesis/fault-kinds.js'
import { Nemesis } from './nemesis/nemesis.js'
import { createPlan, forAllowances, type Plan } from './plan.js'
import { AllowanceScenario } from './workload/allowance-scenario.js'
import { Client, type ClientEnvironment } from './workload/client.js'
import { NAMES, runLeaseWorkload } from './workload/lease-workload.js'
import { PoolWorkload } from './workload/pool-workload.js'
import { QuotaWorkload } from './workload/quota-workload.js'

/** Deadline for a healed cluster to serve again. */
const RECOVERY_MS_MAX = 5_000
/** How long a healed cluster may take to reach OPERATIONS_MIN. */
const PROGRESS_MS_MAX = 300_000
/** Deadline for clients to finish their work after healing, including waits, leases and lock-delays. */
const FINISH_MS_MAX = 40_000
/** Deadline for abandoned leases to expire: longest TTL, lock-delay, watermark hold, time entry and clock error. */
const EXPIRY_MS_MAX = 6_000 + 1_500 + 1_000 + 500
/** Linearizability checker steps per lease name. Few need a tenth of this; any that need more count as undecided. */
const HISTORY_STEPS_MAX = 200_000
const READ_EVERY_MS = 60
/** Share of simulations with a quota workload. */
const QUOTAS_SHARE = 0.3
/** Share of simulations with a pool workload. */
const POOLS_SHARE = 0.3
/** Minimum number of operations per simulation. */
const OPERATIONS_MIN = 500

const ENGINE_SALT = 0x4000_0000
const ENGINES: Readonly<Record<EngineName, (deps: EngineDeps, rng: Prng) => Engine>> = {
  raft: (deps) => new RaftEngine(deps),
  etcd: (deps, rng) => new EtcdEngine(deps, rng),
}

export interface Outcome {
  readonly engine: EngineName
  readonly seed: number
  readonly violation: Violation | null
  readonly hash: string
  readonly simulatedMs: number
  readonly steps: number
  readonly operations: number
  readonly completed: number
  readonly executed: number
  readonly entries: number
  /** Quota tokens admitted by shared quotas. */
  readonly admitted: number
  /** Quota tokens admitted by per-key quotas. */
  readonly admittedByKey: number
  /** Pool maps that readers accepted. */
  readonly maps: number
  /** Null outside the allowance scenario. */
  readonly allowances: AllowanceCounts | null
  readonly grantsSeen: number
  /** Grants and renewals that a client relied on while another held the same lease. */
  readonly sharedSeen: number
  readonly leaders: number
  readonly injected: FaultCounts
  readonly lastEvents: readonly string[]
  /** Lease names checked for linearizability. */
  readonly names: number
  /** Lease names that got no verdict within the step limit. */
  readonly undecided: number
  /** The client history in the checker's input format. Empty unless requested. */
  readonly history: string
}

export interface SimulationOptions {
  readonly engine: EngineName
  /** Cluster sizes to choose from. */
  readonly sizes: readonly number[]
  /** Run the allowance scenario instead of the quota and pool workloads. */
  readonly allowances?: boolean
  /** Include the client history in the outcome. */
  readonly history?: boolean
}

class Simulation implements ClientEnvironment {
  readonly scheduler = new Scheduler()
  readonly trace = new Trace()
  readonly invariants = new Invariants(this.scheduler, this.trace)
  readonly history = new ClientHistory(this.scheduler)
  readonly mutualExclusion = new MutualExclusionChecker(this.scheduler, this.invariants)
  readonly plan: Plan
  readonly committedLog: CommittedLog
  readonly members: Member[] = []
  readonly clients: Client[] = []
  readonly nemesis: Nemesis
  readonly leadership: LeadershipChecker
  readonly times: Times
  finishing = false
  allowanceCounts = NO_ALLOWANCE_COUNTS
  /** Time by which a snapshot that was unreadable will have been resent. */
  #snapshotRetryMs = 0
  started = 0
  completed = 0
  readonly #rng: Prng
  readonly #engine: Engine
  readonly #liveness: LivenessTracker
  readonly #expiry: ExpiryChecker
  readonly #quotaWorkload: QuotaWorkload | null
  readonly #poolWorkload: PoolWorkload | null
  readonly #allowances: AllowanceScenario | null
  readonly #connections = new Set<Connection>()
  readonly #cuts = new Set<{ client: number; member: string; direction: 'both' | 'toMember' | 'toClient' }>()

  constructor(seed: number, { sizes, engine: engineName, allowances }: SimulationOptions) {
    this.#rng = new Prng(seed)
    const general = createPlan(this.#rng.fork(), sizes, engineName)
    this.plan = allowances ? forAllowances(general) : general
    const times = { healthyMs: 0, stalledMs: 0 }
    this.times = times
    this.leadership = new LeadershipChecker(
      this.scheduler,
      this.invariants,
      () => this.#engine.checker,
      () => this.#sampleTimes(),
    )
    const { scheduler, trace, invariants, mutualExclusion, plan, leadership, members } = this
    const { limits } = plan
    this.committedLog = new CommittedLog({ invariants, scheduler, trace, mutualExclusion, limits }, (entry, by) =>
      leadership.checkCommitted(entry, by),
    )
    const { committedLog } = this
    const network = this.#newNetwork()
    const count = (kind: FaultKind) => this.nemesis.count(kind)
    const shared = { scheduler, trace, invariants, committedLog, leadership, plan, network, count }
    // A separate generator, so that the engine does not affect the seed's other random choices.
    const engine = ENGINES[engineName]({ ...shared, members }, new Prng(seed ^ ENGINE_SALT))
    this.#engine = engine
    const onElected = (member: Member) => this.nemesis.onElected(member)
    const deps = { ...shared, engine, limits, onElected, onCorruption: () => this.#onCorruption() }
    for (let i = 1; i <= plan.members; i++)
      members.push(new Member(`n${i}`, deps, this.#rng.fork(), (ended) => this.#onExit(ended)))
    for (let i = 0; i < plan.clients; i++) this.clients.push(new Client(i, this, this.#rng.fork()))
    const hasTimers = () => committedLog.model.hasTimers
    this.#liveness = new LivenessTracker({ times, scheduler, members, network, engine, leadership, hasTimers })
    this.#expiry = new ExpiryChecker({
      invariants,
      committedLog,
      leadership,
      times,
      sweepPerEntryMax: limits.sweepPerEntryMax,
    })
    const onDisruption = () => this.#liveness.recordDisruption()
    // A separate generator, so that these workloads do not affect the seed's other random choices.
    const workloadRng = new Prng(~seed)
    this.#allowances = allowances ? new AllowanceScenario(this, workloadRng.fork()) : null
    const includes = (share: number) => !allowances && workloadRng.chance(share)
    this.#quotaWorkload = includes(QUOTAS_SHARE) ? new QuotaWorkload(this, workloadRng.fork()) : null
    this.#poolWorkload = includes(POOLS_SHARE) ? new PoolWorkload(this, workloadRng.fork()) : null
    if (this.#poolWorkload !== null) committedLog.model.poolOracle = new PoolOracle(limits)
    const clientNetwork = {
      breakOne: () => this.#breakOne(),
      cut: (client: number, member: string, direction: 'both' | 'toMember' | 'toClient') =>
        this.#cut(client, member, direction),
    }
    this.nemesis = new Nemesis(
      { members, scheduler, trace, plan, clientNetwork, network, engine, onDisruption },
      this.#rng.fork(),
    )
  }

  /** Creates the network between members. */
  #newNetwork(): VirtualNetwork {
    const { scheduler } = this
    const after = (delayMs: number, task: () => void) => {
      const one = scheduler.after(delayMs, task)
      return () => {
        one.task = null
      }
    }
    const rng = this.#rng.fork()
    return new VirtualNetwork({ clock: { monotonicMs: () => scheduler.nowMs, after }, random: () => rng.next() })
  }

  get admitted(): number {
    return this.#quotaWorkload?.admitted ?? 0
  }

  /** Pool maps that readers accepted. */
  get maps(): number {
    return this.#poolWorkload?.taken ?? 0
  }

  get admittedByKey(): number {
    return this.#quotaWorkload?.admittedByKey ?? 0
  }

  countOperation(what: 'started' | 'completed' | 'abandoned'): void {
    if (what === 'started') this.started++
    if (what === 'completed') this.completed++
  }

  connect(client: Client, except: string | null): Connection | null {
    return this.#connect(client.number, client, except)
  }

  /** Opens a connection for the quota workload. */
  openConnection(number: number): Connection | null {
    return this.#connect(number, { onReply() {}, onView() {}, onDisconnect() {} }, null)
  }

  #connect(number: number, listener: ConnectionListener, except: string | null): Connection | null {
    const serving = this.members.flatMap(({ host }) => (host === null || host.process.paused ? [] : [host]))
    const others = serving.filter((host) => host.name !== except)
    const host = this.#rng.pick(others.length > 0 ? others : serving)
    if (host === undefined) return null
    const { scheduler, committedLog, invariants, trace } = this
    const deps: ConnectionDeps = {
      scheduler,
      rng: this.#rng,
      committedLog,
      invariants,
      trace,
      canSend: (direction) => this.#canSend(number, host.name, direction),
    }
    const connection = new Connection(host, listener, deps)
    this.#connections.add(connection)
    return connection
  }

  #canSend(client: number, member: string, direction: 'toMember' | 'toClient'): boolean {
    for (const cut of this.#cuts) {
      if (
        cut.client === client &&
        cut.member === member &&
        cut.direction !== (direction === 'toMember' ? 'toClient' : 'toMember')
      )
        return false
    }
    return true
  }

  #cut(client: number, member: string, direction: 'both' | 'toMember' | 'toClient'): () => void {
    const cut = { client, member, direction }
    this.#cuts.add(cut)
    return () => void this.#cuts.delete(cut)
  }

  #breakOne(): boolean {
    const open = this.#openConnections()
    if (open.length === 0) return false
    this.#rng.pick(open).close()
    return true
  }

  #openConnections(): Connection[] {
    for (const one of this.#connections) if (!one.open) this.#connections.delete(one)
    return [...this.#connections]
  }

  #onExit(member: Member): void {
    for (const connection of this.#openConnections()) if (connection.host.name === member.name) connection.close()
    this.#allowances?.links.onExit(member)
    this.nemesis.onExit(member)
  }

  /** Runs the simulation from bootstrap to the final comparison. */
  async run(): Promise<void> {
    await this.#engine.bootstrap()
    for (const member of this.members) member.start()
    const loops: Promise<void>[] = []
    for (const client of this.clients)
      for (let i = 0; i < this.plan.loopsPerClient; i++) loops.push(runLeaseWorkload(client, this.clients.length))
    this.#quotaWorkload?.begin(this.clients)
    this.#poolWorkload?.begin(this.clients)
    this.#allowances?.begin(this.clients[0]!)
    void this.#readFromAll()
    this.#sample()
    const { faultyMs } = this.plan
    // Run longer if the faults let too few operations through.
    const enough = () =>
      this.scheduler.nowMs > faultyMs && (this.started > OPERATIONS_MIN || this.scheduler.nowMs > 4 * faultyMs)
    await this.nemesis.injectUntil(enough)
    this.trace.note(this.scheduler.nowMs, 'heal')
    this.nemesis.heal()
    this.#allowances?.heal()
    await this.#expectWithin(RECOVERY_MS_MAX, 'a healed cluster serves', () =>
      this.members.every(({ host }) => host !== null),
    )
    // The harshest plans keep the cluster down for most of the run.
    await this.#expectWithin(PROGRESS_MS_MAX, 'the workload makes progress', () => this.started >= OPERATIONS_MIN)
    this.finishing = true
    let finished = 0
    for (const one of loops) one.then(() => finished++)
    await this.#expectWithin(FINISH_MS_MAX, 'every request completes', () => finished === loops.length)
    if (this.#allowances !== null) this.allowanceCounts = await this.#allowances.finish()
    await this.#expectWithin(
      EXPIRY_MS_MAX,
      'abandoned leases expire',
      () => !this.members.some((one) => !this.#engine.isExcluded(one) && one.machine?.hasTimers),
    )
    const isBehind = (member: Member) =>
      !this.#engine.isExcluded(member) && member.host?.replica.status.appliedIndex !== this.committedLog.lastIndex
    while (this.scheduler.nowMs < this.#snapshotRetryMs && this.members.some(isBehind)) await this.scheduler.sleep(20)
    await this.scheduler.sleep(this.#engine.quietMs)
    await this.#checkConvergence()
    this.mutualExclusion.checkAllEvents()
  }

  /** A member could not read data that a peer needs. It retries rarely, and cannot tell when its disk is repaired. */
  #onCorruption(): void {
    this.#liveness.recordDisruption()
    this.#snapshotRetryMs = this.scheduler.nowMs + LOG_LIMITS.snapshotStallMsMax + RECOVERY_MS_MAX
  }

  /** Keeps reading from random members, including deposed leaders that have not noticed yet, to catch stale reads. */
  async #readFromAll(): Promise<void> {
    while (!this.finishing) {
      await this.scheduler.sleep(this.#rng.between(0, 2 * READ_EVERY_MS))
      const { host } = this.#rng.pick(this.members)
      const { ackedIndex } = this.committedLog
      if (host === null) continue
      host.process.after(0, () => read(host, this.#rng.pick(NAMES), ackedIndex, this, () => {}))
    }
  }

  /** Samples before returning. Against totals that are 20 ms old, cluster time would appear to run too fast. */
  #sampleTimes(): Readonly<Times> {
    this.#liveness.sample()
    return this.times
  }

  /** Periodically samples liveness and checks expiry deadlines. */
  #sample(): void {
    this.#liveness.sample()
    this.#expiry.check()
    this.scheduler.after(SAMPLE_EVERY_MS, () => this.#sample())
  }

  async #expectWithin(ms: number, description: string, holds: () => boolean): Promise<void> {
    const untilMs = this.scheduler.nowMs + ms
    while (!holds() && this.scheduler.nowMs < untilMs) await this.scheduler.sleep(20)
    this.invariants.check(holds(), () => `not within ${ms} ms: ${description}${this.#describeMembers()}`)
  }

  /** Describes all members for a failure report. */
  #describeMembers(): string {
    return this.members.map((member) => `\n  ${describeMember(member)}`).join('')
  }

  /** Checks that all members of the cluster have applied the whole log and have the same state and history. */
  async #checkConvergence(): Promise<void> {
    const { invariants, committedLog } = this
    const digests = new Set<string>()
    const history = new Map<number, string>()
    for (const { name, host } of this.members.filter((member) => !this.#engine.isExcluded(member))) {
      if (host === null) return invariants.fail(`${name} is not serving at the end`)
      const { appliedIndex } = host.replica.status
      invariants.check(
        appliedIndex === committedLog.lastIndex,
        () => `${name} ends at entry ${appliedIndex} of ${committedLog.lastIndex}${this.#describeMembers()}`,
      )
      // Use the state that it serves from: a machine restored from a snapshot may not have applied an entry yet.
      digests.add(digestTables((host.replica.state as WatchedMachine).tables))
      const events: ChainedEvent[] = []
      for (let after: number | null = Math.max(0, host.replica.history.first - 1); after !== null; ) {
        const page = await host.replica.readEvents({ after: historySeq(after), limit: 1_000, skipGaps: true })
        events.push(...page.events)
        after = page.next
      }
      const { last } = committedLog.model.historyRange
      invariants.check(
        events.length >= Math.min(last, this.#engine.eventsKept) && (events.at(-1)?.seq ?? 0) === last,
        () => `${name} has ${events.length} of ${last} events`,
      )
      const missing = countEvents(host.replica.history.gaps)
      invariants.check(
        events.length + missing === last,
        () => `${name} has ${events.length} of ${last} events, and reports ${missing} as missing`,
      )
      for (const event of events) {
        const text = JSON.stringify(event)
        invariants.check(text === (history.get(event.seq) ?? text), 'the members have different final histories')
        history.set(event.seq, text)
      }
    }
    invariants.check(digests.size === 1, 'the members have different final states')
    this.#engine.checkConverged()
  }
}

/** Runs one seed to completion or to the first violation. */
export async function simulate(seed: number, options: SimulationOptions): Promise<Outcome> {
  const sim = new Simulation(seed, options)
  const { scheduler, trace, invariants, committedLog, mutualExclusion } = sim
  let done = false
  sim.run().then(
    () => (done = true),
    (error: unknown) =>
      invariants.fail(`the simulation threw: ${error instanceof Error ? error.stack : String(error)}`),
  )
  await scheduler.run(
    () => done || invariants.violation !== null,
    (order) => {
      trace.mix(order)
      trace.mix(scheduler.nowMs)
    },
  )
  if (!done) invariants.fail('deadlock: no steps are scheduled')
  const history = sim.history.lines()
  // Skip the linearizability check if the run has already failed.
  const { nonLinearizable, names, undecided } =
    invariants.violation === null
      ? checkHistory(history, HISTORY_STEPS_MAX)
      : { nonLinearizable: null, names: 0, undecided: 0 }
  invariants.check(nonLinearizable === null, () => `the client history is not linearizable:\n  ${nonLinearizable}`)
  return {
    engine: options.engine,
    seed,
    violation: invariants.violation,
    hash: trace.hash,
    simulatedMs: scheduler.nowMs,
    steps: scheduler.steps,
    operations: sim.started,
    completed: sim.completed,
    executed: committedLog.executed,
    entries: committedLog.lastIndex,
    admitted: sim.admitted,
    admittedByKey: sim.admittedByKey,
    maps: sim.maps,
    allowances: options.allowances ? sim.allowanceCounts : null,
    grantsSeen: mutualExclusion.grantsSeen,
    sharedSeen: mutualExclusion.sharedSeen,
    leaders: sim.leadership.leaderCount,
    injected: sim.nemesis.injected,
    lastEvents: trace.last(),
    names,
    undecided,
    history: options.history ? history : '',
  }
}
