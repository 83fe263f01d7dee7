/**
 * Checks Raft's safety properties: one leader per term, log matching, and durability of committed entries. It relies on
 * what members do and what their disks contain, never on their view of each other.
 */
import { type Configuration, INTERNAL_OP, type PeerId } from '@leasehold/protocol'
import type { Entry } from '@leasehold/server/machine'
import type { Scheduler } from '../env/scheduler.js'
import { ClockRateChecker, type TimeSample } from './clock-rate.js'
import type { DurableState } from './durable.js'
import type { Invariants } from './invariant.js'
import type { Times } from './liveness.js'

/** Number of recent configurations whose quorums count. An entry may commit under an earlier configuration. */
const CONFIGURATIONS_KEPT = 3
/** Entries after which a configuration change is assumed to have reached every member. */
const SETTLED_ENTRIES = 32

interface Timestamp extends TimeSample {
  readonly timeMs: number
}

export class ElectionSafetyChecker {
  readonly #scheduler: Scheduler
  readonly #invariants: Invariants
  readonly #durables: ReadonlyMap<PeerId, DurableState>
  readonly #leaderByTerm = new Map<number, string>()
  readonly #timestamps = new Map<string, Timestamp>()
  /** Fingerprint of every entry ever staged by any member, by term and index. */
  readonly #staged = new Map<string, string>()
  readonly #sampleTimes: () => Times
  readonly #clockRate: ClockRateChecker
  /** How many terms had a leader. */
  leaderCount = 0
  /** Leader of the highest term that had one. */
  leader: string | null = null
  #highestTerm = 0
  #configuredAt = 0
  readonly #configurations: Configuration[]

  constructor(
    scheduler: Scheduler,
    invariants: Invariants,
    durables: ReadonlyMap<PeerId, DurableState>,
    initialVoters: readonly PeerId[],
    sampleTimes: () => Times,
  ) {
    this.#sampleTimes = sampleTimes
    this.#clockRate = new ClockRateChecker(invariants)
    this.#configurations = [{ voters: initialVoters, outgoing: [], learners: [], addresses: {} }]
    this.#scheduler = scheduler
    this.#invariants = invariants
    this.#durables = durables
  }

  /** Recent configurations, newest first. */
  get configurations(): readonly Configuration[] {
    return this.#configurations
  }

  /** Whether the peer is a voter in the latest committed configuration. */
  isVoter(peer: PeerId): boolean {
    return this.#configurations[0]!.voters.includes(peer)
  }

  recordElection(member: string, term: number): void {
    const other = this.#leaderByTerm.get(term) ?? member
    this.#invariants.check(other === member, () => `two leaders in term ${term}: ${other} and ${member}`)
    if (!this.#leaderByTerm.has(term)) this.leaderCount++
    this.#leaderByTerm.set(term, member)
    if (term > this.#highestTerm) {
      this.#highestTerm = term
      this.leader = member
    }
    this.#invariants.check(
      this.#hasQuorum((durable) => durable.votedFor(term) === member),
      () => `${member} leads term ${term} without durable votes from a quorum`,
    )
  }

  /** Checks that no member lacking this entry could be elected and overwrite it (Raft 5.4.2, figure 8). */
  #checkCannotBeOverwritten(index: number, term: number): void {
    const { voters, outgoing } = this.#configurations[0]!
    // Skip the check around a configuration change, when more than one majority is valid.
    if (outgoing.length > 0 || index < this.#configuredAt + SETTLED_ENTRIES) return
    for (const peer of voters) {
      const log = this.#durables.get(peer)!
      if (log.has(index, term)) continue
      const electors = voters.filter((other) => !this.#durables.get(other)!.isAheadOf(log))
      this.#invariants.check(
        electors.length <= voters.length / 2,
        () => `entry ${index} of term ${term} is applied, and ${peer}, which lacks it, could be elected by ${electors}`,
      )
    }
  }

  /** Whether a quorum of any recent configuration matches. A leader uses the configuration that it has applied. */
  #hasQuorum(has: (durable: DurableState) => boolean): boolean {
    const hasMajority = (peers: readonly PeerId[]): boolean =>
      peers.filter((peer) => has(this.#durables.get(peer)!)).length > peers.length / 2
    return this.#configurations.some(
      ({ voters, outgoing }) => hasMajority(voters) && (outgoing.length === 0 || hasMajority(outgoing)),
    )
  }

  recordTimestamp(member: string, term: number, index: number, timeMs: number): void {
    this.#invariants.check(
      this.#leaderByTerm.get(term) === member,
      () => `${member} timestamps entry ${index} in term ${term}, which it does not lead`,
    )
    const sample = { atMs: this.#scheduler.nowMs, leaders: this.leaderCount, ...this.#sampleTimes() }
    this.#timestamps.set(`${term}:${index}`, { ...sample, timeMs })
  }

  /** Checks log matching: entries with the same term and index are identical on all members. */
  checkStaged(member: string, entries: readonly Entry[]): void {
    for (const { term, index, timeMs, wallMs, commands } of entries) {
      const key = `${term}:${index}`
      const fingerprint = `${timeMs} ${wallMs} ${commands.length}`
      const known = this.#staged.get(key)
      if (known === undefined) this.#staged.set(key, fingerprint)
      else
        this.#invariants.check(
          known === fingerprint,
          () => `log matching: ${member} has a different entry ${index} of term ${term}`,
        )
    }
  }

  /** Checks a newly committed entry: it must be durable on a quorum and carry the timestamp its leader assigned. */
  checkCommitted({ term, index, timeMs, commands }: Entry, by: string): void {
    for (const command of commands) {
      if (command.op !== INTERNAL_OP.configure) continue
      this.#configurations.unshift(command.configuration)
      this.#configuredAt = index
    }
    this.#configurations.length = Math.min(this.#configurations.length, CONFIGURATIONS_KEPT)
    this.#invariants.check(
      this.#hasQuorum((durable) => durable.has(index, term)),
      () => `${by} applies entry ${index} of term ${term}, which is not durable on a quorum`,
    )
    this.#checkCannotBeOverwritten(index, term)
    // The bootstrap entry has no leader.
    if (index === 1) return
    const timestamp = this.#timestamps.get(`${term}:${index}`)
    if (timestamp === undefined) {
      this.#invariants.fail(`entry ${index} of term ${term} was not timestamped by any leader`)
      return
    }
    this.#invariants.check(
      timestamp.timeMs === timeMs,
      () => `entry ${index} was timestamped ${timestamp.timeMs} but carries ${timeMs}`,
    )
    this.#clockRate.check(index, timeMs, timestamp)
  }
}
