/**
 * Measures how long the cluster was healthy and how long it was stalled, in true time, for the checks in clock-rate.ts
 * and expiry.ts. It inspects processes, disks and links, not the members' view of each other. The one exception is a
 * leader that reports corruption and tries to step down, which is believed if its disk really was damaged.
 *
 * To stay cheap, it samples periodically and whenever a timestamp is assigned. An interval counts only if the samples
 * at both ends agree.
 */
import type { Configuration } from '@leasehold/protocol'
import { NETWORK_DEFAULTS, type VirtualNetwork } from '../../../support/virtual-network.js'
import type { Engine } from '../engines/engine.js'
import { RATE_ERROR } from '../env/clocks.js'
import type { Member } from '../env/member.js'
import type { Scheduler } from '../env/scheduler.js'
import type { LeadershipChecker } from './leadership.js'

export const SAMPLE_EVERY_MS = 20
/** Recovery time after a fault ends: slow writes and delayed messages complete, links reconnect, peers respond. */
const SETTLE_MS = 1_000
/** The most that a leader may add to cluster time on resuming from a pause: the minimum election timeout. */
const RESUME_STALL_MS = 300 / (1 - RATE_ERROR)
const NEVER = Number.POSITIVE_INFINITY

/** Totals since the start of the simulation, in true time. */
export interface Times {
  /** Time in which a leader was healthy, could commit, and had a pending timer. */
  healthyMs: number
  /** Time in which cluster time cannot have advanced: no leader or no quorum was running, less the detection delay. */
  stalledMs: number
}

export interface LivenessDeps {
  /** Updated in place by the tracker. */
  readonly times: Times
  readonly scheduler: Scheduler
  readonly members: readonly Member[]
  readonly network: VirtualNetwork
  readonly engine: Engine
  readonly leadership: LeadershipChecker
  /** Whether any timer is pending. Otherwise the leader does not advance cluster time. */
  readonly hasTimers: () => boolean
}

export class LivenessTracker {
  readonly #deps: LivenessDeps
  #sampledMs = 0
  #healthyLeader: unknown = null
  /** Number of leaders at the last sample. */
  #leaderCount = 0
  /** Each process's resume count at the last sample. */
  readonly #resumeCount: (number | undefined)[] = []
  #leaderlessMs = NEVER
  #quorumlessMs = NEVER
  #configuration: Configuration | undefined
  /** When each process or link was last seen faulty. */
  readonly #faultyMs = new Map<unknown, number>()

  constructor(deps: LivenessDeps) {
    this.#deps = deps
  }

  /** Records a disruption that is not a failure, such as a leadership transfer or a membership change. */
  recordDisruption(): void {
    this.#faultyMs.set(this, this.#deps.scheduler.nowMs)
  }

  sample(): void {
    const { scheduler, leadership } = this.#deps
    const { nowMs } = scheduler
    const sinceMs = nowMs - this.#sampledMs
    this.#sampledMs = nowMs
    if (this.#configuration !== leadership.configurations[0]) this.recordDisruption()
    this.#configuration = leadership.configurations[0]
    const healthy = this.#findHealthyLeader()
    if (healthy !== null && healthy === this.#healthyLeader) this.#deps.times.healthyMs += sinceMs
    this.#healthyLeader = healthy
    this.#sampleStall(nowMs, sinceMs)
  }

  #sampleStall(nowMs: number, sinceMs: number): void {
    const { engine, times } = this.#deps
    if (this.#hadActivity()) this.#leaderlessMs = this.#quorumlessMs = NEVER
    this.#leaderlessMs = this.#leader !== null ? NEVER : Math.min(this.#leaderlessMs, nowMs)
    this.#quorumlessMs = engine.mayCommit() ? NEVER : Math.min(this.#quorumlessMs, nowMs)
    const stalledFromMs = Math.min(this.#leaderlessMs + RESUME_STALL_MS, this.#quorumlessMs + engine.stepDownMs)
    times.stalledMs += Math.max(0, Math.min(sinceMs, nowMs - stalledFromMs))
  }

  /** Whether a leader was elected or a process resumed since the last sample, however briefly. */
  #hadActivity(): boolean {
    const { members, leadership } = this.#deps
    let active = this.#leaderCount !== leadership.leaderCount
    this.#leaderCount = leadership.leaderCount
    for (let i = 0; i < members.length; i++) {
      const resumeCount = members[i]!.process?.resumeCount
      if (this.#resumeCount[i] !== resumeCount) active = true
      this.#resumeCount[i] = resumeCount
    }
    return active
  }

  /** Leader of the highest term that had one. Null if it is not running or has stepped down. */
  get #leader(): Member | null {
    const { members, leadership } = this.#deps
    const leader = members.find(({ peer }) => peer === leadership.leader)
    return leader?.log?.leading && leader.running ? leader : null
  }

  /** Returns a value that identifies the healthy leader across samples, or null if there is none. */
  #findHealthyLeader(): unknown {
    const { members, network, engine, hasTimers } = this.#deps
    const { usual, most } = network.settings.delayMs
    const delayed = usual > NETWORK_DEFAULTS.delayMs.usual || most > NETWORK_DEFAULTS.delayMs.most
    if (delayed) this.recordDisruption()
    const leader = this.#leader
    const stable = members.filter((member) => this.#isStable(member.process ?? member, isHealthy(member)))
    if (leader === null || !stable.includes(leader) || !this.#isStable(this, true)) return null
    if (!hasTimers()) return null
    return engine.commitsPromptly(leader, stable, this.#isStable) ? leader.log : null
  }

  /** Whether `what` is healthy now and has been for SETTLE_MS. */
  readonly #isStable = (what: unknown, healthy: boolean): boolean => {
    const { nowMs } = this.#deps.scheduler
    if (!healthy || !this.#faultyMs.has(what)) this.#faultyMs.set(what, healthy && nowMs === 0 ? -SETTLE_MS : nowMs)
    return healthy && nowMs - this.#faultyMs.get(what)! >= SETTLE_MS
  }
}

function isHealthy(member: Member): boolean {
  const { host, disk } = member
  return host !== null && member.running && !disk.slow && !disk.full && !disk.hanging
}
