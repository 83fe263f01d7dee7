/**
 * One seeded simulation. Members and clients run while faults are injected. Then all faults are healed, every request
 * must complete, and all members must converge.
 */
import { auditSeq, type ChainedEvent, type PeerId, peerIdOf } from '@leasehold/protocol'
import { LOG_LIMITS } from '#server/log/index.js'
import { PoolOracle } from '../machine/model/pools.js'
import { VirtualNetwork } from '../support/virtual-network.js'
import { Ledger, type WatchedMachine } from './checkers/committed-log.js'
import { digestOf } from './checkers/digest.js'
import type { Durable } from './checkers/durable.js'
import { Reigns } from './checkers/election-safety.js'
import { Dues } from './checkers/expiry.js'
import { ClientHistory, judged } from './checkers/history.js'
import { type Breach, Claims } from './checkers/invariant.js'
import { Health, LOOK_EVERY_MS, type Times } from './checkers/liveness.js'
import { Holders } from './checkers/mutual-exclusion.js'
import { type Answers, Connection, type ConnectionParts, read } from './env/connection.js'
import { stateOf } from './env/describe-member.js'
import { Member } from './env/member.js'
import { Dice } from './env/prng.js'
import { Scheduler } from './env/scheduler.js'
import { Trace } from './env/trace.js'
import type { FaultKind, Injected } from './nemesis/fault-kinds.js'
import { Nemesis } from './nemesis/nemesis.js'
import { type Plan, planOf } from './plan.js'
import { Client, type ClientWorld } from './workload/client.js'
import { live, NAMES } from './workload/lease-workload.js'
import { Fleet } from './workload/pool-workload.js'
import { Takers } from './workload/quota-workload.js'

/** Deadline for a healed cluster to serve again. */
const RECOVERY_MS_MAX = 5_000
/** Deadline for clients to finish their work after healing, including waits, leases and lock-delays. */
const FINISH_MS_MAX = 40_000
/** Deadline for abandoned leases to expire: longest TTL, lock-delay, watermark hold, time entry and clock error. */
const EXPIRY_MS_MAX = 6_000 + 1_500 + 1_000 + 500
const QUIET_MS = 600
/** Linearizability checker steps per lease name. Few need a tenth of this; any that need more count as undecided. */
const HISTORY_STEPS_MAX = 200_000
const READ_EVERY_MS = 60
/** Share of simulations with a quota workload. */
const QUOTAS_SHARE = 0.3
/** Share of simulations with a pool workload. */
const POOLS_SHARE = 0.3
/** Minimum number of operations per simulation. */
export const OPERATIONS_MIN = 500

export interface Outcome {
  readonly seed: number
  readonly breach: Breach | null
  readonly hash: string
  readonly simulatedMs: number
  readonly steps: number
  readonly operations: number
  readonly answered: number
  readonly executed: number
  readonly entries: number
  /** Quota tokens admitted by shared quotas. */
  readonly admitted: number
  /** Quota tokens admitted by per-key quotas. */
  readonly admittedByKey: number
  /** Pool maps that readers accepted. */
  readonly maps: number
  readonly beliefs: number
  readonly leaders: number
  readonly injected: Injected
  readonly lastEvents: readonly string[]
  /** Lease names checked for linearizability. */
  readonly names: number
  /** Lease names that got no verdict within the step limit. */
  readonly untold: number
  /** The client history in the checker's input format. Empty unless requested. */
  readonly history: string
}

export interface WorldOptions {
  /** Cluster sizes to choose from. */
  readonly sizes: readonly number[]
  /** Include the client history in the outcome. */
  readonly history?: boolean
}

class World implements ClientWorld {
  readonly scheduler = new Scheduler()
  readonly trace = new Trace()
  readonly claims = new Claims(this.scheduler, this.trace)
  readonly history = new ClientHistory(this.scheduler)
  readonly holders = new Holders(this.scheduler, this.claims)
  readonly plan: Plan
  readonly ledger: Ledger
  readonly members: Member[] = []
  readonly clients: Client[] = []
  readonly nemesis: Nemesis
  readonly reigns: Reigns
  readonly times: Times
  finishing = false
  /** Time by which a snapshot that was unreadable will have been resent. */
  #sentAgainMs = 0
  asked = 0
  answered = 0
  readonly #dice: Dice
  readonly #health: Health
  readonly #dues: Dues
  readonly #takers: Takers | null
  readonly #fleet: Fleet | null
  readonly #connections = new Set<Connection>()
  readonly #cuts = new Set<{ client: number; member: string; direction: 'both' | 'there' | 'back' }>()

  constructor(seed: number, { sizes }: WorldOptions) {
    this.#dice = new Dice(seed)
    this.plan = planOf(this.#dice.fork(), sizes)
    const durables = new Map<PeerId, Durable>()
    const founders = Array.from({ length: this.plan.members }, (_, i) => peerIdOf(`n${i + 1}`, `d1-n${i + 1}`))
    const times = { wellMs: 0, stillMs: 0 }
    this.times = times
    this.reigns = new Reigns(this.scheduler, this.claims, durables, founders, () => this.#timesNow())
    const { scheduler, trace, claims, holders, plan, reigns } = this
    const { limits } = plan
    this.ledger = new Ledger({ claims, scheduler, trace, holders, limits }, (entry, by) => reigns.committed(entry, by))
    const { ledger } = this
    const network = this.#newNetwork()
    for (let i = 1; i <= plan.members; i++) {
      const count = (kind: FaultKind) => this.nemesis.count(kind)
      const leads = (member: Member) => this.nemesis.leads(member)
      const resigns = () => this.#resigned()
      const hooks = { count, leads, resigns }
      const parts = { scheduler, trace, claims, ledger, reigns, plan, limits, network, durables, ...hooks }
      const member = new Member(`n${i}`, parts, this.#dice.fork(), (ended) => this.#ended(ended))
      this.members.push(member)
    }
    for (let i = 0; i < plan.clients; i++) this.clients.push(new Client(i, this, this.#dice.fork()))
    const { members } = this
    const timed = () => ledger.model.hasTimers
    this.#health = new Health({ times, scheduler, members, network, reigns, timed })
    this.#dues = new Dues({ claims, ledger, reigns, times, sweepPerEntryMax: limits.sweepPerEntryMax })
    const disturbed = () => this.#health.disturbed()
    // A separate generator, so that these workloads do not affect the seed's other random choices.
    const chances = new Dice(~seed)
    this.#takers = chances.chance(QUOTAS_SHARE) ? new Takers(this, chances.fork()) : null
    this.#fleet = chances.chance(POOLS_SHARE) ? new Fleet(this, chances.fork()) : null
    if (this.#fleet !== null) ledger.model.poolOracle = new PoolOracle(limits)
    const paths = {
      breakOne: () => this.#breakOne(),
      cut: (client: number, member: string, direction: 'both' | 'there' | 'back') =>
        this.#cut(client, member, direction),
    }
    this.nemesis = new Nemesis({ members, scheduler, trace, plan, paths, network, disturbed }, this.#dice.fork())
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
    const dice = this.#dice.fork()
    return new VirtualNetwork({ clock: { monotonicMs: () => scheduler.nowMs, after }, random: () => dice.next() })
  }

  get admitted(): number {
    return this.#takers?.admitted ?? 0
  }

  /** Pool maps that readers accepted. */
  get maps(): number {
    return this.#fleet?.taken ?? 0
  }

  get admittedByKey(): number {
    return this.#takers?.admittedByKey ?? 0
  }

  operation(what: 'asked' | 'answered' | 'abandoned'): void {
    if (what === 'asked') this.asked++
    if (what === 'answered') this.answered++
  }

  connect(client: Client, except: string | null): Connection | null {
    return this.#reach(client.number, client, except)
  }

  /** Opens a connection for the quota workload. */
  reach(number: number): Connection | null {
    return this.#reach(number, { answer() {}, view() {}, broken() {} }, null)
  }

  #reach(number: number, answers: Answers, except: string | null): Connection | null {
    const serving = this.members.flatMap(({ host }) => (host === null || host.process.paused ? [] : [host]))
    const others = serving.filter((host) => host.name !== except)
    const host = this.#dice.pick(others.length > 0 ? others : serving)
    if (host === undefined) return null
    const { scheduler, ledger, claims, trace } = this
    const parts: ConnectionParts = {
      scheduler,
      dice: this.#dice,
      ledger,
      claims,
      trace,
      passes: (direction) => this.#passes(number, host.name, direction),
    }
    const connection = new Connection(host, answers, parts)
    this.#connections.add(connection)
    return connection
  }

  #passes(client: number, member: string, direction: 'there' | 'back'): boolean {
    for (const cut of this.#cuts) {
      if (
        cut.client === client &&
        cut.member === member &&
        cut.direction !== (direction === 'there' ? 'back' : 'there')
      )
        return false
    }
    return true
  }

  #cut(client: number, member: string, direction: 'both' | 'there' | 'back'): () => void {
    const cut = { client, member, direction }
    this.#cuts.add(cut)
    return () => void this.#cuts.delete(cut)
  }

  #breakOne(): boolean {
    const open = this.#open()
    if (open.length === 0) return false
    this.#dice.pick(open).close()
    return true
  }

  #open(): Connection[] {
    for (const one of this.#connections) if (!one.open) this.#connections.delete(one)
    return [...this.#connections]
  }

  #ended(member: Member): void {
    for (const connection of this.#open()) if (connection.host.name === member.name) connection.close()
    this.nemesis.ended(member)
  }

  /** Runs the simulation from bootstrap to the final comparison. */
  async story(): Promise<void> {
    const peers = this.members.map(({ peer }) => peer)
    for (const member of this.members) await member.form(peers)
    for (const member of this.members) member.start()
    const lives: Promise<void>[] = []
    for (const client of this.clients)
      for (let i = 0; i < this.plan.livesPerClient; i++) lives.push(live(client, this.clients.length))
    this.#takers?.begin(this.clients)
    this.#fleet?.begin(this.clients)
    void this.#watch()
    this.#look()
    const { faultyMs } = this.plan
    // Run longer if the faults let too few operations through.
    const enough = () =>
      this.scheduler.nowMs > faultyMs && (this.asked > OPERATIONS_MIN || this.scheduler.nowMs > 4 * faultyMs)
    await this.nemesis.rage(enough)
    this.trace.note(this.scheduler.nowMs, 'heal')
    this.nemesis.heal()
    await this.#within(RECOVERY_MS_MAX, 'a healed cluster serves', () =>
      this.members.every(({ host }) => host !== null),
    )
    this.finishing = true
    let finished = 0
    for (const one of lives) one.then(() => finished++)
    await this.#within(FINISH_MS_MAX, 'every request completes', () => finished === lives.length)
    await this.#within(
      EXPIRY_MS_MAX,
      'abandoned leases expire',
      () => !this.members.some((one) => !one.outsider && one.machine?.hasTimers),
    )
    const lacks = ({ outsider, host }: Member) => !outsider && host?.replica.status.appliedIndex !== this.ledger.last
    while (this.scheduler.nowMs < this.#sentAgainMs && this.members.some(lacks)) await this.scheduler.sleep(20)
    await this.scheduler.sleep(QUIET_MS)
    await this.#compare()
  }

  /** A member could not read data that a peer needs. It retries rarely, and cannot tell when its disk is repaired. */
  #resigned(): void {
    this.#health.disturbed()
    this.#sentAgainMs = this.scheduler.nowMs + LOG_LIMITS.snapshotStallMsMax + RECOVERY_MS_MAX
  }

  /** Keeps reading from random members, including deposed leaders that have not noticed yet, to catch stale reads. */
  async #watch(): Promise<void> {
    while (!this.finishing) {
      await this.scheduler.sleep(this.#dice.between(0, 2 * READ_EVERY_MS))
      const { host } = this.#dice.pick(this.members)
      const { ackedIndex } = this.ledger
      if (host === null) continue
      host.process.after(0, () => read(host, this.#dice.pick(NAMES), ackedIndex, this, () => {}))
    }
  }

  /** Samples before returning. Against totals that are 20 ms old, cluster time would appear to run too fast. */
  #timesNow(): Readonly<Times> {
    this.#health.look()
    return this.times
  }

  /** Periodically samples liveness and checks expiry deadlines. */
  #look(): void {
    this.#health.look()
    this.#dues.look()
    this.scheduler.after(LOOK_EVERY_MS, () => this.#look())
  }

  async #within(ms: number, claim: string, holds: () => boolean): Promise<void> {
    const untilMs = this.scheduler.nowMs + ms
    while (!holds() && this.scheduler.nowMs < untilMs) await this.scheduler.sleep(20)
    this.claims.hold(holds(), () => `not within ${ms} ms: ${claim}${this.#state()}`)
  }

  /** Describes all members for a failure report. */
  #state(): string {
    return this.members.map((member) => `\n  ${stateOf(member)}`).join('')
  }

  /** Checks that all voters have applied the whole log and have the same state and history. */
  async #compare(): Promise<void> {
    const { claims, ledger } = this
    const digests = new Set<string>()
    const audits = new Set<string>()
    for (const { name, host, outsider } of this.members) {
      if (outsider) continue
      if (host === null) return claims.broken(`${name} is not serving at the end`)
      const { appliedIndex } = host.replica.status
      claims.hold(
        appliedIndex === ledger.last,
        () => `${name} ends at entry ${appliedIndex} of ${ledger.last}${this.#state()}`,
      )
      // Use the state that it serves from: a machine restored from a snapshot may not have applied an entry yet.
      digests.add(digestOf((host.replica.state as WatchedMachine).tables))
      const events: ChainedEvent[] = []
      for (let after: number | null = 0; after !== null; ) {
        const page = await host.replica.readEvents({ after: auditSeq(after), limit: 1_000 })
        events.push(...page.events)
        after = page.next
      }
      claims.hold(events.length === ledger.model.historyRange.last, () => `${name} has ${events.length} events`)
      audits.add(JSON.stringify(events))
    }
    claims.hold(digests.size === 1, 'the members have different final states')
    claims.hold(audits.size === 1, 'the members have different final histories')
  }
}

/** Runs one seed to completion or to the first violation. */
export async function play(seed: number, options: WorldOptions): Promise<Outcome> {
  const world = new World(seed, options)
  const { scheduler, trace, claims, ledger, holders } = world
  let over = false
  world.story().then(
    () => (over = true),
    (error: unknown) => claims.broken(`the simulation threw: ${error instanceof Error ? error.stack : String(error)}`),
  )
  await scheduler.run(
    () => over || claims.breach !== null,
    (order) => {
      trace.mix(order)
      trace.mix(scheduler.nowMs)
    },
  )
  if (!over) claims.broken('deadlock: no steps are scheduled')
  const history = world.history.lines()
  // Skip the linearizability check if the run has already failed.
  const { unorderable, names, untold } =
    claims.breach === null ? judged(history, HISTORY_STEPS_MAX) : { unorderable: null, names: 0, untold: 0 }
  claims.hold(unorderable === null, () => `the client history is not linearizable:\n  ${unorderable}`)
  return {
    seed,
    breach: claims.breach,
    hash: trace.hash,
    simulatedMs: scheduler.nowMs,
    steps: scheduler.steps,
    operations: world.asked,
    answered: world.answered,
    executed: ledger.executed,
    entries: ledger.last,
    admitted: world.admitted,
    admittedByKey: world.admittedByKey,
    maps: world.maps,
    beliefs: holders.beliefs,
    leaders: world.reigns.changes,
    injected: world.nemesis.injected,
    lastEvents: trace.last(),
    names,
    untold,
    history: options.history ? history : '',
  }
}
