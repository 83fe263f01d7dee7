/** Injects random, overlapping faults, counts each when it takes effect, and heals them all at the end. */
import { type PeerId, ProtocolError } from '@leasehold/protocol'
import type { Replica } from '@leasehold/server/replica'
import type { VirtualNetwork } from '../../support/virtual-network.js'
import { RATE_ERROR } from '../env/clocks.js'
import { addressOf, type Member } from '../env/member.js'
import type { Prng } from '../env/prng.js'
import type { Scheduler } from '../env/scheduler.js'
import type { Trace } from '../env/trace.js'
import type { Plan } from '../plan.js'
import { DegradedLinks } from './degraded-links.js'
import { COUNTED_PER_TRIGGER, type FaultCounts, type FaultKind } from './fault-kinds.js'
import { LeaderChurn } from './leader-churn.js'

/** Faults on the network between clients and members. */
export interface ClientNetwork {
  /** Breaks a random connection. Returns false if there is none. */
  breakOne(): boolean
  cut(client: number, member: string, direction: 'both' | 'toMember' | 'toClient'): () => void
}

const OUTAGE_MS = 700
const OUTAGE_MS_MAX = 8_000
/** Long enough for several elections. */
const LEADERS_LOST_MS = 2_000
const DOWN_MS_MAX = 6_000
const PAUSE_MS_MAX = 5_000
/** Maximum number of side effects before a scheduled crash. */
const EFFECTS_MAX = 40
/** Typical time until the simulated operator notices a wiped member. */
const NOTICED_MS = 3_000
/** Number of attempts that the operator makes to turn a wiped member into a voter. */
const ADMIT_TRIES = 12
/** Mean interval between those attempts. */
const ADMIT_MS = 500

export class Nemesis {
  readonly injected: FaultCounts = new Map()
  readonly #members: readonly Member[]
  readonly #scheduler: Scheduler
  readonly #trace: Trace
  readonly #plan: Plan
  readonly #clientNetwork: ClientNetwork
  readonly #network: VirtualNetwork
  readonly #onDisruption: () => void
  readonly #rng: Prng
  /** Undo functions of the active faults. */
  readonly #active = new Set<() => void>()
  /** Members whose removal may still take effect. */
  readonly #leaving = new Set<Member>()
  /** Non-voters that the operator is currently adding. */
  readonly #admitting = new Set<Member>()
  /** New directories that have been promoted to voter. */
  readonly #joined = new Set<PeerId>()
  readonly #degradedLinks: DegradedLinks
  readonly #leaderChurn: LeaderChurn
  #healed = false

  constructor(
    deps: {
      members: readonly Member[]
      scheduler: Scheduler
      trace: Trace
      plan: Plan
      clientNetwork: ClientNetwork
      network: VirtualNetwork
      /** Called when the leader is given a task that disrupts its normal work. */
      onDisruption: () => void
    },
    rng: Prng,
  ) {
    this.#members = deps.members
    this.#scheduler = deps.scheduler
    this.#trace = deps.trace
    this.#plan = deps.plan
    this.#clientNetwork = deps.clientNetwork
    this.#network = deps.network
    this.#onDisruption = deps.onDisruption
    this.#rng = rng
    deps.network.onLinkBroken = (from) => this.#onLinkBroken(from)
    this.#degradedLinks = new DegradedLinks(deps.network.settings, rng)
    const lost = (leader: Member) => this.#note('leader churn', leader.name)
    this.#leaderChurn = new LeaderChurn(deps.members, deps.network, lost, rng.fork())
  }

  /** Injects faults until `enough` returns true. */
  async injectUntil(enough: () => boolean): Promise<void> {
    while (!enough()) {
      await this.#scheduler.sleep(this.#rng.between(0, 2 * this.#plan.faultIntervalMs))
      if (!enough()) this.#inject(this.#rng.pick(this.#plan.faults))
    }
  }

  /** Undoes all faults and starts all members. */
  heal(): void {
    this.#healed = true
    for (const undo of this.#active) undo()
    this.#active.clear()
    this.#network.heal()
    for (const member of this.#members) {
      member.resume()
      member.repairDisk()
      member.start()
    }
  }

  /** Restarts a member some time after its process exits. */
  onExit(member: Member): void {
    const downMs = this.#healed ? 50 : this.#rng.tailed(800, DOWN_MS_MAX)
    this.#scheduler.after(downMs, () => {
      // A member that refused to start is usually repaired before the next attempt.
      if (member.startError !== null && this.#rng.chance(0.7)) {
        member.repairDisk()
      }
      member.start()
    })
  }

  /** Called for each new leader. */
  onElected(member: Member): void {
    this.#leaderChurn.onElected(member)
  }

  #inject(kind: FaultKind): void {
    const member = this.#rng.pick(this.#members)
    const undo = this.#begin(kind, member)
    if (undo === null) return
    if (!COUNTED_PER_TRIGGER.has(kind)) this.#note(kind, member.name)
    if (undo === undefined) return
    this.#active.add(undo)
    const usualMs = kind === 'leader churn' ? LEADERS_LOST_MS : OUTAGE_MS
    this.#scheduler.after(this.#rng.tailed(usualMs, OUTAGE_MS_MAX), () => {
      if (this.#active.delete(undo)) undo()
    })
  }

  #note(kind: FaultKind, member: string): void {
    this.#trace.note(this.#scheduler.nowMs, 'fault', kind, member)
    this.count(kind)
  }

  count(kind: FaultKind): void {
    this.injected.set(kind, (this.injected.get(kind) ?? 0) + 1)
  }

  /** Starts a fault. Returns an undo function if it lasts, undefined if it is one-off, or null if not applicable. */
  #begin(kind: FaultKind, member: Member): (() => void) | null | undefined {
    switch (kind) {
      case 'client link break':
        return this.#clientNetwork.breakOne() ? undefined : null
      case 'client cut off':
      case 'client cut off one way':
        return this.#cutOffClient(kind, member)
      case 'crash':
      case 'crash at side effect':
      case 'crash during flush':
        return this.#crash(kind, member)
      case 'pause':
        return this.#pause(member)
      case 'link break':
      case 'link cut':
      case 'link cut one way':
        return this.#partition(kind, member, this.#rng.pick(this.#members))
      case 'member cut off':
      case 'member cut off one way':
        return this.#isolate(kind, member)
      case 'link delay':
        return this.#degradedLinks.delay()
      case 'link broken by a message':
        return this.#degradedLinks.makeFlaky()
      case 'leader churn':
        return this.#leaderChurn.begin()
      case 'leader transfer':
        return this.#transfer()
      case 'member joins':
        return this.#join()
      case 'member removed':
        return this.#remove(member)
      case 'clock rate':
        return void member.oscillator.setRate(this.#rng.between(1 - RATE_ERROR, 1 + RATE_ERROR))
      case 'wall clock jump':
        return void member.oscillator.jump(this.#rng.between(-1, 1) * this.#rng.pick([50, 5_000, 3_600_000]))
      default:
        return this.#injectDiskFault(kind, member)
    }
  }

  #cutOffClient(kind: FaultKind, member: Member): () => void {
    const direction = kind === 'client cut off' ? 'both' : this.#rng.pick(['toMember', 'toClient'] as const)
    return this.#clientNetwork.cut(this.#rng.int(this.#plan.clients), member.name, direction)
  }

  #partition(kind: FaultKind, a: Member, b: Member): (() => void) | null | undefined {
    if (a === b) return null
    const network = this.#network
    if (kind === 'link break') return void network.sever(a.name, b.name)
    network.block(a.name, b.name)
    if (kind === 'link cut') network.block(b.name, a.name)
    return () => {
      network.unblock(a.name, b.name)
      network.unblock(b.name, a.name)
    }
  }

  /** Partitions a member from all others, in both directions or in one. */
  #isolate(kind: FaultKind, member: Member): () => void {
    const network = this.#network
    const blocked = kind === 'member cut off' ? 'both' : this.#rng.pick(['inbound', 'outbound'] as const)
    const others = this.#members.filter((other) => other !== member)
    for (const other of others) {
      if (blocked !== 'inbound') network.block(member.name, other.name)
      if (blocked !== 'outbound') network.block(other.name, member.name)
    }
    return () => {
      for (const other of others) {
        network.unblock(member.name, other.name)
        network.unblock(other.name, member.name)
      }
    }
  }

  #onLinkBroken(from: string): void {
    this.#note('link broken by a message', from)
    this.#onDisruption()
  }

  #transfer(): null | undefined {
    const leader = this.#members.find(({ log }) => log?.leading)
    this.#onDisruption()
    return leader?.log?.transferLeadership(null) ? undefined : null
  }

  #crash(kind: FaultKind, member: Member): undefined | null {
    if (member.process === null) return null
    if (kind === 'crash') member.crash('killed')
    else if (kind === 'crash at side effect') member.process.crashAfter(1 + this.#rng.int(EFFECTS_MAX))
    else {
      const { process } = member
      // Crash at the commit or shortly after: before the sidecar write, the next batch or a reply.
      member.disk.onCommit = () => process.crashAfter(1 + this.#rng.int(6))
    }
    return undefined
  }

  #pause(member: Member): null | undefined {
    const { process } = member
    if (process === null || process.paused) return null
    member.pause()
    this.#scheduler.after(this.#rng.tailed(400, PAUSE_MS_MAX), () => {
      if (member.process === process) member.resume()
    })
    return undefined
  }

  #injectDiskFault(kind: FaultKind, member: Member): (() => void) | null | undefined {
    const { disk } = member
    switch (kind) {
      case 'disk slow':
        disk.slow = true
        return () => {
          disk.slow = false
        }
      case 'disk EIO':
        if (member.process === null) return null
        disk.failing = true
        return undefined
      case 'disk ENOSPC':
        disk.full = true
        return () => {
          disk.full = false
        }
      case 'disk hang':
        if (member.process === null || disk.hanging) return null
        disk.hang()
        return () => disk.unhang()
      case 'disk wiped':
        return this.#wipe(member)
      case 'disk tail lost':
        return this.#loseTail(member)
      default:
        return this.#flip(member)
    }
  }

  /** Flips a bit while the process is down. The next start must either detect it or be unaffected. */
  #flip(member: Member): null | undefined {
    if (member.undoDamage !== null) return null
    if (member.process !== null) member.crash('killed')
    member.undoDamage = member.disk.flip()
    return member.undoDamage === null ? null : undefined
  }

  /** Wipes a disk, as long as only a minority is affected. */
  #wipe(member: Member): null | undefined {
    if (!this.#canLose(member)) return null
    this.#replaceDirectory(member)
    return undefined
  }

  #canLose(member: Member): boolean {
    const lost = this.#members.filter((one) => one.isNonVoter || this.#leaving.has(one)).length
    return !member.isNonVoter && !this.#leaving.has(member) && lost + 1 <= (this.#members.length - 1) / 2
  }

  /** Gives the member an empty directory. If joins are enabled, the operator adds it back after a while. */
  #replaceDirectory(member: Member): void {
    const noticed = (): void => {
      if (this.#plan.faults.includes('member joins')) this.#join()
    }
    this.#scheduler.after(this.#rng.tailed(NOTICED_MS, OUTAGE_MS_MAX), noticed)
    void member.wipe(this.#members.flatMap((other) => (other === member ? [] : [other.peer])))
  }

  /** Has the operator add a non-voter back in place of its old directory. */
  #join(): null {
    const member = this.#members.find((one) => one.isNonVoter && !this.#admitting.has(one))
    if (member === undefined) return null
    this.#admitting.add(member)
    void this.#admit(member).then(() => this.#admitting.delete(member))
    return null
  }

  async #admit(member: Member): Promise<void> {
    for (let tries = 0; tries < ADMIT_TRIES && member.isNonVoter && !this.#healed; tries++) {
      this.#admitStep(member)
      await this.#scheduler.sleep(this.#rng.between(0, 2 * ADMIT_MS))
    }
  }

  /** Adds the member as a learner, or promotes it. The outcome may stay unknown if the leader fails. */
  #admitStep(member: Member): void {
    const leader = this.#leader
    const configuration = leader?.state.configuration
    if (!leader || !configuration) return
    const { peer, name } = member
    const isLearner = configuration.learners.includes(peer)
    const address = addressOf(peer)
    const change = isLearner ? ({ kind: 'promote', member: name } as const) : ({ kind: 'add', peer, address } as const)
    const done = (): void => {
      if (!isLearner || this.#joined.has(peer)) return
      this.#joined.add(peer)
      this.#note('member joins', member.name)
    }
    this.#onDisruption()
    leader.changeMembers(change).then(done, () => {})
  }

  /** Removes a member, which may rejoin with a new directory. */
  #remove(member: Member): null {
    const leader = this.#leader
    if (leader === undefined || leader.status.memberId === member.name || !this.#canLose(member)) return null
    const { peer } = member
    const done = (): void => {
      this.#leaving.delete(member)
      this.#note('member removed', member.name)
      if (member.peer === peer) this.#replaceDirectory(member)
    }
    this.#leaving.add(member)
    this.#onDisruption()
    leader.changeMembers({ kind: 'remove', member: member.name }).then(done, (error: unknown) => {
      // If the outcome is unknown, the removal may still take effect at any time.
      if (error instanceof ProtocolError && error.code !== 'OUTCOME_UNKNOWN') this.#leaving.delete(member)
    })
    return null
  }

  get #leader(): Replica | undefined {
    return this.#members.find(({ host, log }) => host !== null && log?.leading)?.host?.replica
  }

  /** Crashes the member and drops synced batches, like a disk that ignores fsync. The next start must detect it. */
  #loseTail(member: Member): null | undefined {
    if (member.undoDamage !== null || !member.sidecarIsCurrent) return null
    // Keep unsynced writes: the sidecar file is what reveals the loss.
    member.crash('killed', true)
    member.undoDamage = member.disk.loseTail()
    member.mustRefuse = true
    return undefined
  }
}
