/**
 * Checks Raft's safety properties: election by a quorum, log matching, and durability of committed entries. It relies
 * on what members do and what their disks contain, never on their view of each other.
 */
import type { Configuration, PeerId } from '@leasehold/protocol'
import type { Entry } from '@leasehold/server/machine'
import type { DurableState } from './durable.js'
import type { Invariants } from './invariant.js'
import type { ConsensusChecker, LeadershipChecker } from './leadership.js'

/** Entries after which a configuration change is assumed to have reached every member. */
const SETTLED_ENTRIES = 32

export function hasQuorum({ voters, outgoing }: Configuration, has: (peer: PeerId) => boolean): boolean {
  const hasMajority = (peers: readonly PeerId[]) => peers.filter(has).length > peers.length / 2
  return hasMajority(voters) && (outgoing.length === 0 || hasMajority(outgoing))
}

export class ElectionSafetyChecker implements ConsensusChecker {
  readonly #invariants: Invariants
  readonly #leadership: LeadershipChecker
  readonly #durableOf: (peer: PeerId) => DurableState
  /** Fingerprint of every entry ever staged by any member, by term and index. */
  readonly #staged = new Map<string, string>()

  constructor(invariants: Invariants, leadership: LeadershipChecker, durableOf: (peer: PeerId) => DurableState) {
    this.#invariants = invariants
    this.#leadership = leadership
    this.#durableOf = durableOf
  }

  checkElection(peer: PeerId, term: number): void {
    this.#invariants.check(
      this.#hasQuorum((durable) => durable.votedFor(term) === peer),
      () => `${peer} leads term ${term} without durable votes from a quorum`,
    )
  }

  checkCommitted({ term, index }: Entry, by: string): void {
    this.#invariants.check(
      this.#hasQuorum((durable) => durable.has(index, term)),
      () => `${by} applies entry ${index} of term ${term}, which is not durable on a quorum`,
    )
    this.#checkCannotBeOverwritten(index, term)
  }

  isEngineEntry(): boolean {
    return false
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

  /** Checks that no member lacking this entry could be elected and overwrite it (Raft 5.4.2, figure 8). */
  #checkCannotBeOverwritten(index: number, term: number): void {
    const { voters, outgoing } = this.#leadership.configurations[0]!
    // Skip the check around a configuration change, when more than one majority is valid.
    if (outgoing.length > 0 || index < this.#leadership.configuredAt + SETTLED_ENTRIES) return
    for (const peer of voters) {
      const log = this.#durableOf(peer)
      if (log.has(index, term)) continue
      const electors = voters.filter((other) => !this.#durableOf(other).isAheadOf(log))
      this.#invariants.check(
        electors.length <= voters.length / 2,
        () => `entry ${index} of term ${term} is applied, and ${peer}, which lacks it, could be elected by ${electors}`,
      )
    }
  }

  /** Whether a quorum of any recent configuration matches. A leader uses the configuration that it has applied. */
  #hasQuorum(has: (durable: DurableState) => boolean): boolean {
    return this.#leadership.configurations.some((one) => hasQuorum(one, (peer) => has(this.#durableOf(peer))))
  }
}
