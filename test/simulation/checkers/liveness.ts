/**
 * Measures how long the cluster was healthy and how long it was stalled, in true time, for the checks in clock-rate.ts
 * and expiry.ts. It inspects processes, disks and links, not the members' view of each other. The one exception is a
 * leader that reports corruption and tries to step down, which is believed if its disk really was damaged.
 *
 * To stay cheap, it samples periodically and whenever a timestamp is assigned. An interval counts only if the samples
 * at both ends agree.
 */
import type { Configuration, PeerId } from '@leasehold/protocol'
import { NETWORK_DEFAULTS, type VirtualNetwork } from '../../support/virtual-network.js'
import { RATE_ERROR } from '../env/clocks.js'
import type { Member } from '../env/member.js'
import type { Scheduler } from '../env/scheduler.js'
import type { Reigns } from './election-safety.js'

export const LOOK_EVERY_MS = 20
/** Recovery time after a fault ends: slow writes and delayed messages complete, links reconnect, peers respond. */
const SETTLE_MS = 1_000
/**
 * How long a leader may continue after losing its quorum. A response may be in flight for 600 ms, and then counts as
 * recent for ten ticks of 30 ms, each up to 12 ms late.
 */
const GOES_ON_MS = (600 + 10 * (30 + 12) + 60) / (1 - RATE_ERROR)
/** The most that a leader may add to cluster time on resuming from a pause: the minimum election timeout. */
const WAKES_WITH_MS = 300 / (1 - RATE_ERROR)
const NEVER = Number.POSITIVE_INFINITY

/** Totals since the start of the simulation, in true time. */
export interface Times {
  /** Time in which a leader was healthy, could reach a quorum, and had a pending timer. */
  wellMs: number
  /** Time in which cluster time cannot have advanced: no leader or no quorum was running, less the detection delay. */
  stillMs: number
}

export interface HealthParts {
  /** Updated in place by the tracker. */
  readonly times: Times
  readonly scheduler: Scheduler
  readonly members: readonly Member[]
  readonly network: VirtualNetwork
  readonly reigns: Reigns
  /** Whether any timer is pending. Otherwise the leader does not advance cluster time. */
  readonly timed: () => boolean
}

export class Health {
  readonly #parts: HealthParts
  #lookedMs = 0
  #well: unknown = null
  /** Number of leaders at the last sample. */
  #changes = 0
  /** Each process's resume count at the last sample. */
  readonly #wakes: (number | undefined)[] = []
  #leaderlessMs = NEVER
  #quorumlessMs = NEVER
  #configuration: Configuration | null = null
  /** When each process or link was last seen faulty. */
  readonly #faultyMs = new Map<unknown, number>()

  constructor(parts: HealthParts) {
    this.#parts = parts
  }

  /** Records a disruption that is not a failure, such as a leadership transfer or a membership change. */
  disturbed(): void {
    this.#faultyMs.set(this, this.#parts.scheduler.nowMs)
  }

  look(): void {
    const { scheduler, reigns } = this.#parts
    const { nowMs } = scheduler
    const sinceMs = nowMs - this.#lookedMs
    this.#lookedMs = nowMs
    if (this.#configuration !== reigns.configurations[0]) this.disturbed()
    this.#configuration = reigns.configurations[0]!
    const well = this.#workingReign()
    if (well !== null && well === this.#well) this.#parts.times.wellMs += sinceMs
    this.#well = well
    this.#lookForLeader(nowMs, sinceMs)
  }

  #lookForLeader(nowMs: number, sinceMs: number): void {
    const { members, reigns, times } = this.#parts
    if (this.#stirred()) this.#leaderlessMs = this.#quorumlessMs = NEVER
    this.#leaderlessMs = this.#leader !== null ? NEVER : Math.min(this.#leaderlessMs, nowMs)
    const up = (peer: PeerId) => members.some((one) => one.peer === peer && running(one))
    const quorum = reigns.configurations.some((one) => quorate(one, up))
    this.#quorumlessMs = quorum ? NEVER : Math.min(this.#quorumlessMs, nowMs)
    const stillFromMs = Math.min(this.#leaderlessMs + WAKES_WITH_MS, this.#quorumlessMs + GOES_ON_MS)
    times.stillMs += Math.max(0, Math.min(sinceMs, nowMs - stillFromMs))
  }

  /** Whether a leader was elected or a process resumed since the last sample, however briefly. */
  #stirred(): boolean {
    const { members, reigns } = this.#parts
    let stirred = this.#changes !== reigns.changes
    this.#changes = reigns.changes
    for (let i = 0; i < members.length; i++) {
      const wakes = members[i]!.process?.wakes
      if (this.#wakes[i] !== wakes) stirred = true
      this.#wakes[i] = wakes
    }
    return stirred
  }

  /** Leader of the highest term that had one. Null if it is not running or has stepped down. */
  get #leader(): Member | null {
    const { members, reigns } = this.#parts
    const leader = members.find(({ peer }) => peer === reigns.leader)
    return leader?.log?.leading && running(leader) ? leader : null
  }

  /** Returns a value that identifies the healthy leader across samples, or null if there is none. */
  #workingReign(): unknown {
    const { members, network, timed } = this.#parts
    const { usual, most } = network.settings.delayMs
    const held = usual > NETWORK_DEFAULTS.delayMs.usual || most > NETWORK_DEFAULTS.delayMs.most
    if (held) this.disturbed()
    const leader = this.#leader
    const fit = members.filter((member) => this.#settled(member.process ?? member, works(member)))
    if (leader === null || !fit.includes(leader) || !this.#settled(this, true)) return null
    if (!timed()) return null
    const reached = new Set<PeerId>([leader.peer])
    for (const other of members) {
      if (other === leader) continue
      const linked = this.#settled(`${leader.peer} ${other.peer}`, network.joined(leader.peer, other.peer))
      if (linked && fit.includes(other)) reached.add(other.peer)
    }
    return quorate(this.#configuration!, (peer) => reached.has(peer)) ? leader.log : null
  }

  /** Whether `what` is healthy now and has been for SETTLE_MS. */
  #settled(what: unknown, well: boolean): boolean {
    const { nowMs } = this.#parts.scheduler
    if (!well || !this.#faultyMs.has(what)) this.#faultyMs.set(what, well && nowMs === 0 ? -SETTLE_MS : nowMs)
    return well && nowMs - this.#faultyMs.get(what)! >= SETTLE_MS
  }
}

const running = ({ process }: Member): boolean => process !== null && !process.paused

function works(member: Member): boolean {
  const { host, disk } = member
  return host !== null && running(member) && !disk.slow && !disk.full && !disk.hanging
}

function quorate({ voters, outgoing }: Configuration, has: (peer: PeerId) => boolean): boolean {
  const most = (peers: readonly PeerId[]) => peers.filter(has).length > peers.length / 2
  return most(voters) && (outgoing.length === 0 || most(outgoing))
}
