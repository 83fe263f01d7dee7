/**
 * Checks Raft's safety properties: one leader per term, log matching, and durability of committed entries. It relies on
 * what members do and what their disks contain, never on their view of each other.
 */
import { type Configuration, INTERNAL_OP, type PeerId } from '@leasehold/protocol'
import type { Entry } from '@leasehold/server/machine'
import type { Scheduler } from '../env/scheduler.js'
import { type Mark, Pace } from './clock-rate.js'
import type { Durable } from './durable.js'
import type { Claims } from './invariant.js'
import type { Times } from './liveness.js'

/** Number of recent configurations whose quorums count. An entry may commit under an earlier configuration. */
const CONFIGURATIONS_KEPT = 3
/** Entries after which a configuration change is assumed to have reached every member. */
const SETTLED_ENTRIES = 32

interface Stamp extends Mark {
  readonly timeMs: number
}

export class Reigns {
  readonly #scheduler: Scheduler
  readonly #claims: Claims
  readonly #durables: ReadonlyMap<PeerId, Durable>
  readonly #leaderOf = new Map<number, string>()
  readonly #stamps = new Map<string, Stamp>()
  /** Fingerprint of every entry ever staged by any member, by term and index. */
  readonly #staged = new Map<string, string>()
  readonly #timesNow: () => Times
  readonly #pace: Pace
  /** How many terms had a leader. */
  changes = 0
  /** Leader of the highest term that had one. */
  leader: string | null = null
  #highestTerm = 0
  #configuredAt = 0
  readonly #configurations: Configuration[]

  constructor(
    scheduler: Scheduler,
    claims: Claims,
    durables: ReadonlyMap<PeerId, Durable>,
    founders: readonly PeerId[],
    timesNow: () => Times,
  ) {
    this.#timesNow = timesNow
    this.#pace = new Pace(claims)
    this.#configurations = [{ voters: founders, outgoing: [], learners: [], addresses: {} }]
    this.#scheduler = scheduler
    this.#claims = claims
    this.#durables = durables
  }

  /** Recent configurations, newest first. */
  get configurations(): readonly Configuration[] {
    return this.#configurations
  }

  /** Whether the peer is a voter in the latest committed configuration. */
  votes(peer: PeerId): boolean {
    return this.#configurations[0]!.voters.includes(peer)
  }

  leads(member: string, term: number): void {
    const other = this.#leaderOf.get(term) ?? member
    this.#claims.hold(other === member, () => `two leaders in term ${term}: ${other} and ${member}`)
    if (!this.#leaderOf.has(term)) this.changes++
    this.#leaderOf.set(term, member)
    if (term > this.#highestTerm) {
      this.#highestTerm = term
      this.leader = member
    }
    this.#claims.hold(
      this.#quorum((durable) => durable.votedFor(term) === member),
      () => `${member} leads term ${term} without durable votes from a quorum`,
    )
  }

  /** Checks that no member lacking this entry could be elected and overwrite it (Raft 5.4.2, figure 8). */
  #final(index: number, term: number): void {
    const { voters, outgoing } = this.#configurations[0]!
    // Skip the check around a configuration change, when more than one majority is valid.
    if (outgoing.length > 0 || index < this.#configuredAt + SETTLED_ENTRIES) return
    for (const peer of voters) {
      const log = this.#durables.get(peer)!
      if (log.has(index, term)) continue
      const electors = voters.filter((other) => !this.#durables.get(other)!.isAheadOf(log))
      this.#claims.hold(
        electors.length <= voters.length / 2,
        () => `entry ${index} of term ${term} is applied, and ${peer}, which lacks it, could be elected by ${electors}`,
      )
    }
  }

  /** Whether a quorum of any recent configuration matches. A leader uses the configuration that it has applied. */
  #quorum(has: (durable: Durable) => boolean): boolean {
    const most = (peers: readonly PeerId[]): boolean =>
      peers.filter((peer) => has(this.#durables.get(peer)!)).length > peers.length / 2
    return this.#configurations.some(
      ({ voters, outgoing }) => most(voters) && (outgoing.length === 0 || most(outgoing)),
    )
  }

  stamped(member: string, term: number, index: number, timeMs: number): void {
    this.#claims.hold(
      this.#leaderOf.get(term) === member,
      () => `${member} timestamps entry ${index} in term ${term}, which it does not lead`,
    )
    const mark = { atMs: this.#scheduler.nowMs, leaders: this.changes, ...this.#timesNow() }
    this.#stamps.set(`${term}:${index}`, { ...mark, timeMs })
  }

  /** Checks log matching: entries with the same term and index are identical on all members. */
  staged(member: string, entries: readonly Entry[]): void {
    for (const { term, index, timeMs, wallMs, commands } of entries) {
      const key = `${term}:${index}`
      const print = `${timeMs} ${wallMs} ${commands.length}`
      const known = this.#staged.get(key)
      if (known === undefined) this.#staged.set(key, print)
      else
        this.#claims.hold(known === print, () => `log matching: ${member} has a different entry ${index} of term ${term}`)
    }
  }

  /** Checks a newly committed entry: it must be durable on a quorum and carry the timestamp its leader assigned. */
  committed({ term, index, timeMs, commands }: Entry, by: string): void {
    for (const command of commands) {
      if (command.op !== INTERNAL_OP.configure) continue
      this.#configurations.unshift(command.configuration)
      this.#configuredAt = index
    }
    this.#configurations.length = Math.min(this.#configurations.length, CONFIGURATIONS_KEPT)
    this.#claims.hold(
      this.#quorum((durable) => durable.has(index, term)),
      () => `${by} applies entry ${index} of term ${term}, which is not durable on a quorum`,
    )
    this.#final(index, term)
    // The bootstrap entry has no leader.
    if (index === 1) return
    const stamp = this.#stamps.get(`${term}:${index}`)
    if (stamp === undefined) {
      this.#claims.broken(`entry ${index} of term ${term} was not timestamped by any leader`)
      return
    }
    this.#claims.hold(stamp.timeMs === timeMs, () => `entry ${index} was timestamped ${stamp.timeMs} but carries ${timeMs}`)
    this.#pace.committed(index, timeMs, stamp)
  }
}
