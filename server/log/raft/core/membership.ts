/** The active configuration, indexed for lookups. A configuration takes effect when its entry is applied. */
import type { PeerId } from '@leasehold/protocol'
import { tallyVotes, type VoteResult } from './quorum.js'
import type { Configuration } from './types.js'

export class Membership {
  readonly configuration: Configuration
  /** All voters and learners, without duplicates. */
  readonly all: readonly PeerId[]
  /** Incoming and outgoing voters, without duplicates. */
  readonly voters: readonly PeerId[]
  readonly #all: ReadonlySet<PeerId>
  readonly #voters: ReadonlySet<PeerId>

  constructor(configuration: Configuration) {
    this.configuration = configuration
    this.#voters = new Set([...configuration.voters, ...configuration.outgoing])
    this.voters = [...this.#voters]
    this.#all = new Set([...this.voters, ...configuration.learners])
    this.all = [...this.#all]
  }

  has(peer: PeerId): boolean {
    return this.#all.has(peer)
  }

  /** Whether the peer is an incoming or an outgoing voter. */
  isVoter(peer: PeerId): boolean {
    return this.#voters.has(peer)
  }

  /** Whether the peer remains a voter after the change in progress. Only such a peer is a useful transfer target. */
  isIncomingVoter(peer: PeerId): boolean {
    return this.configuration.voters.includes(peer)
  }

  isSoleVoter(peer: PeerId): boolean {
    return this.voters.length === 1 && this.voters[0] === peer
  }

  voteResult(voteOf: (peer: PeerId) => boolean | null): VoteResult {
    const { voters, outgoing } = this.configuration
    // A joining member has no configuration yet, and cannot win.
    if (voters.length === 0) return 'lost'
    const incoming = tallyVotes(voters, voteOf)
    if (outgoing.length === 0 || incoming === 'lost') return incoming
    // A joint vote is won only if it is won in both configurations, and lost if it is lost in either.
    const previous = tallyVotes(outgoing, voteOf)
    return previous === 'won' ? incoming : previous
  }
}
