/** Builds the log's status from the Raft core's, and answers quorum questions about it. */
import { type Configuration, logIndex, memberOf, type PeerId } from '@leasehold/protocol'
import type { Transport } from '../ports/index.js'
import type { Recovered } from '../storage/index.js'
import type { LogStatus, PeerStatus, ReplicationState } from './log.js'
import type { PeerProgress, RaftStatus } from './raft/core/index.js'

/** The configuration before any is applied: a standalone member is the sole voter, and a joining member knows none. */
export function initialConfiguration(self: PeerId, seedPeers?: Readonly<Record<PeerId, string>>): Configuration {
  const voters = seedPeers === undefined ? [self] : []
  return { voters, outgoing: [], learners: [], addresses: seedPeers ?? { [self]: '' } }
}

/** `core` is null unless the log is running. */
export function statusOf(
  core: RaftStatus | null,
  recovered: Recovered,
  addresses: Readonly<Record<PeerId, string>>,
  transport: Pick<Transport, 'rejection'> | null,
): LogStatus {
  const refusal = transport?.rejection ?? null
  if (core === null) {
    const { hardState, checkpointIndex: commitIndex, firstIndex, lastIndex } = recovered
    const { term } = hardState
    return { term, role: 'follower', leader: null, commitIndex, firstIndex, lastIndex, peers: [], refusal }
  }
  const { term, role, leader, commit, firstIndex, lastIndex } = core
  return {
    term,
    role,
    leader: leader === null ? null : memberOf(leader),
    commitIndex: commit,
    firstIndex,
    lastIndex,
    peers: peersOf(core, addresses),
    refusal,
  }
}

function peersOf(core: RaftStatus, addresses: Readonly<Record<PeerId, string>>): readonly PeerStatus[] {
  const { voters, outgoing } = core.configuration
  const known = new Map(core.progress.map((one) => [one.peer, one]))
  return Object.entries(addresses).map(([peer, address]) => {
    const progress = known.get(peer)
    const isSelf = core.role === 'leader' && peer === core.id
    return {
      peer,
      address,
      voter: voters.includes(peer) || outgoing.includes(peer),
      match: isSelf ? core.lastIndex : progress === undefined ? null : logIndex(progress.match),
      active: isSelf ? true : (progress?.active ?? null),
      replication: isSelf ? 'caughtUp' : progress && replicationOf(progress),
    }
  })
}

function replicationOf({ state, caughtUp }: PeerProgress): ReplicationState {
  if (state === 'snapshot') return 'snapshot'
  return caughtUp ? 'caughtUp' : 'behind'
}

/**
 * The active, eligible voter with the highest match index, other than the leader. Null if there is none. In an idle
 * cluster, a voter that has just hung is as up to date as the others, so the latest reply breaks a tie.
 */
export function chooseSuccessor(
  { id, progress, configuration }: RaftStatus,
  eligible: (peer: PeerId) => boolean,
): PeerId | null {
  const voters = progress.filter(({ peer, active }) => peer !== id && active && configuration.voters.includes(peer))
  voters.sort((a, b) => b.match - a.match || a.silentTicks - b.silentTicks)
  return voters.find(({ peer }) => eligible(peer))?.peer ?? null
}

/** Whether the peers that satisfy `included` form a quorum. False if there are no voters. */
export function isQuorum(
  { voters, outgoing }: Pick<Configuration, 'voters' | 'outgoing'>,
  included: (peer: PeerId) => boolean,
): boolean {
  const isMajority = (peers: readonly PeerId[]) => 2 * peers.filter(included).length > peers.length
  return isMajority(voters) && (outgoing.length === 0 || isMajority(outgoing))
}
