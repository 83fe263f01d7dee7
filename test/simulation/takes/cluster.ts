/** The cluster of a take scenario: simulated members, and shipped clients that each use one of them. */
import type { Client } from '@leasehold/client'
import { MACHINE_LIMITS } from '@leasehold/server/machine'
import { ETCD_LIMITS } from '#server/etcd/index.js'
import { timeoutScaleOf } from '#server/log/index.js'
import { scaledPeerLimits } from '#server/peers/limits.js'
import { VirtualNetwork } from '../../support/virtual-network.js'
import { CommittedLog, type OnCommitted } from '../checkers/committed-log.js'
import { Invariants } from '../checkers/invariant.js'
import { LeadershipChecker } from '../checkers/leadership.js'
import type { Engine, EngineName } from '../engines/engine.js'
import { EtcdEngine } from '../engines/etcd-engine.js'
import { RaftEngine } from '../engines/raft-engine.js'
import { ClientLinks } from '../env/client-links.js'
import { ClientMachine } from '../env/client-machine.js'
import { Member } from '../env/member.js'
import type { Prng } from '../env/prng.js'
import { Scheduler } from '../env/scheduler.js'
import { Trace } from '../env/trace.js'
import { createPlan, type Plan } from '../plan.js'

/** Deadline for a cluster without faults to have one leader, and every member ready. */
const READY_MS_MAX = 30_000
/** Moves the date away from the turn of a month. */
const MID_MONTH_MS = 10.5 * 86_400_000
const ignore = (): void => {}

export interface ClusterOptions {
  readonly engine: EngineName
  readonly sizes: readonly number[]
  readonly electionTimeoutMs: number
}

/** A client whose only endpoint is `member`. */
export interface Caller {
  readonly client: Client
  readonly member: Member
}

export class TakeCluster {
  readonly scheduler = new Scheduler()
  readonly trace = new Trace()
  readonly invariants = new Invariants(this.scheduler, this.trace)
  readonly members: Member[] = []
  readonly engineName: EngineName
  readonly electionTimeoutMs: number
  readonly plan: Plan
  readonly network: VirtualNetwork
  readonly engine: Engine
  readonly leadership: LeadershipChecker
  /** How often each thing that the scenario must exercise has occurred. */
  readonly counts = new Map<string, number>()
  onCommitted: OnCommitted = ignore
  readonly #links = new ClientLinks(this.scheduler, this.members)
  readonly #rng: Prng

  constructor({ engine: engineName, sizes, electionTimeoutMs }: ClusterOptions, rng: Prng) {
    const { scheduler, trace, invariants, members } = this
    const limits = MACHINE_LIMITS
    const replica = { batchCommandsMax: 2_048, checkpointRows: 8_192, tailEntries: 8_192 }
    const plan = { ...createPlan(rng.fork(), sizes, engineName), limits, replica, raft: {}, electionTimeoutMs }
    const times = { healthyMs: 0, stalledMs: 0 }
    const leadership = new LeadershipChecker(
      scheduler,
      invariants,
      () => this.engine.checker,
      () => times,
    )
    const committedLog = new CommittedLog({ invariants, scheduler, trace, onEvent: ignore, limits }, (...committed) => {
      leadership.checkCommitted(committed[0], committed[1])
      this.onCommitted(...committed)
    })
    const networkRng = rng.fork()
    const network = new VirtualNetwork({
      clock: { monotonicMs: () => scheduler.nowMs, after: (ms, task) => this.#links.time.after(ms, task) },
      random: () => networkRng.next(),
      settings: { silenceMsMax: scaledPeerLimits(timeoutScaleOf(electionTimeoutMs)).silenceMsMax },
    })
    const shared = { scheduler, trace, invariants, committedLog, leadership, plan, network, members, count: ignore }
    const engine = engineName === 'raft' ? new RaftEngine(shared) : new EtcdEngine(shared, rng.fork(), ETCD_LIMITS)
    const deps = { ...shared, engine, limits, onElected: ignore, onTake: ignore, onCorruption: ignore }
    for (let i = 1; i <= plan.members; i++)
      members.push(new Member(`n${i}`, deps, rng.fork(), (ended) => this.#links.onExit(ended)))
    this.engineName = engineName
    this.electionTimeoutMs = electionTimeoutMs
    this.plan = plan
    this.network = network
    this.engine = engine
    this.leadership = leadership
    this.#rng = rng
  }

  /** The member that won the latest election. */
  get leader(): Member {
    return this.members.find(({ peer }) => peer === this.leadership.leader)!
  }

  async start(): Promise<void> {
    await this.engine.bootstrap()
    for (const member of this.members) {
      member.oscillator.jump(MID_MONTH_MS)
      member.start()
    }
    await this.waitUntilReady()
  }

  async waitUntilReady(): Promise<void> {
    const { scheduler, members, leadership } = this
    const untilMs = scheduler.nowMs + READY_MS_MAX
    const isReady = ({ host }: Member) => host?.replica.ready === true && host.replica.leaderPeer === leadership.leader
    while (!members.every(isReady) && scheduler.nowMs < untilMs) await scheduler.sleep(20)
    this.invariants.check(members.every(isReady), `not within ${READY_MS_MAX} ms: every member is ready`)
  }

  /** Creates a client in a process of its own. Its calls time out after `timeout` ms. */
  createCaller(name: string, member: Member, timeout: number): Caller {
    const machine = new ClientMachine(this.#links, { name }, this.#rng.fork())
    return { client: machine.createClient({ name, timeout }, [member]), member }
  }

  count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1)
  }
}
