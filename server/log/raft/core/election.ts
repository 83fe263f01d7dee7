/**
 * Leader election with pre-vote. On an election timeout a follower first asks whether it could win. That changes no
 * term and no vote, so a member that returns from a partition disrupts nothing. Only then does it request votes in a
 * new term. Voters that are in contact with a leader reject both requests. (Ongaro's thesis, 3.4, 4.2.3, 9.6.)
 *
 * Invariants: a vote, including the candidate's own, counts only once it is durable. A member never campaigns while it
 * has a committed configuration that it has not applied.
 */
import { type PeerId, type Term, term } from '@leasehold/protocol'
import type { Node } from './node.js'
import { type LogEntry, MESSAGE, type VoteReply, type VoteRequest } from './types.js'

/** The role transitions that an election triggers. */
interface RoleHooks {
  /** Called when the election is won. `supporters` are the peers that granted their vote. */
  becomeLeader(supporters: readonly PeerId[]): void
  /** `leader` is null if it is unknown. */
  becomeFollower(leader: PeerId | null): void
}

interface Campaign {
  /** The replies so far: true if the vote was granted. */
  readonly votes: Map<PeerId, boolean>
  readonly transfer: boolean
}

export class Election<E extends LogEntry> {
  readonly #node: Node<E>
  readonly #hooks: RoleHooks
  /** Ticks since the timer was last reset: by a message from the leader, a granted vote or a role change. */
  #elapsed = 0
  #timeout = 0
  /** If set, the timeout is chosen from [1, this] ticks instead of the normal range. Doubles on each lost vote. */
  #fastTicksMax: number | null = null
  #campaign: Campaign | null = null
  /** The term of a TimeoutNow request that is waiting for a configuration to be applied. */
  #timeoutNowTerm: Term | null = null

  constructor(node: Node<E>, hooks: RoleHooks) {
    this.#node = node
    this.#hooks = hooks
    this.#resetTimer()
  }

  /** Whether this member is the leader or has been in recent contact with one. If so, it rejects candidates. */
  get hasActiveLeader(): boolean {
    const { role, leader, limits } = this.#node
    return role === 'leader' || (leader !== null && this.#elapsed < limits.electionTicksMin)
  }

  /** Whether the leader's last message is so recent that the next tick cannot start an election. */
  get idle(): boolean {
    const { role, leader, limits } = this.#node
    return role === 'follower' && leader !== null && this.#elapsed < 2 * limits.heartbeatTicks
  }

  tick(): void {
    const node = this.#node
    this.#elapsed++
    const isSoleVoter = node.membership.isSoleVoter(node.id) && node.role === 'follower'
    if (!isSoleVoter && this.#elapsed < this.#timeout) return
    if (node.promotable) this.campaign()
    // A learner cannot campaign, but must notice that its leader is gone.
    else if (!node.log.hasOutdatedConfig) this.#hooks.becomeFollower(null)
  }

  /** Ends any campaign and restarts the normal election timer. Called on a leader's message or a role change. */
  reset(): void {
    this.#fastTicksMax = null
    if (this.#campaign !== null) {
      this.#campaign = null
      this.#node.outbox.dropVoteRequests()
    }
    this.#resetTimer()
  }

  /** Shortens the election timeout to a few ticks. Called when the link to the leader closes. */
  shortenTimeout(leader: PeerId): void {
    const { id, limits, membership } = this.#node
    this.#fastTicksMax = limits.fastElectionTicksMax
    this.#resetTimer()
    // A removed leader's TimeoutNow can be lost with its link. The voters then campaign in turn, to avoid a split vote.
    if (membership.isVoter(id) && !membership.isVoter(leader)) this.#timeout = 1 + membership.voters.indexOf(id)
  }

  campaign(): void {
    const node = this.#node
    if (node.role === 'leader' || !node.promotable) return
    node.role = 'preCandidate'
    node.leader = null
    node.outbox.dropVoteRequests()
    this.#startCampaign({ votes: new Map([[node.id, true]]), transfer: false })
    const request = this.#buildRequest(MESSAGE.preVote, node.term + 1)
    for (const peer of node.membership.voters) {
      if (peer !== node.id && !node.disconnected.has(peer)) node.outbox.send(peer, request)
    }
    this.#tally()
  }

  /** Campaigns without a pre-vote, for a leadership transfer, as soon as any committed configuration is applied. */
  onTimeoutNow(): void {
    this.#timeoutNowTerm = this.#node.term
    this.onApplied()
  }

  /** Starts the campaign for a pending TimeoutNow, unless a committed configuration is still unapplied. */
  onApplied(): void {
    const node = this.#node
    if (this.#timeoutNowTerm === null || node.log.hasOutdatedConfig) return
    const requestedTerm = this.#timeoutNowTerm
    this.#timeoutNowTerm = null
    if (requestedTerm === node.term && node.role === 'follower' && node.promotable) this.#becomeCandidate(true)
  }

  /** Recounts the votes: a disconnected peer that has not replied counts as a rejection. */
  linkDown(): void {
    if (this.#campaign !== null) this.#tally()
  }

  /** Sends the current request to a peer that has just connected, and may have missed it. */
  linkUp(peer: PeerId): void {
    const node = this.#node
    const campaign = this.#campaign
    if (campaign === null || campaign.votes.has(peer) || !node.membership.isVoter(peer)) return
    if (node.role === 'preCandidate') node.outbox.send(peer, this.#buildRequest(MESSAGE.preVote, node.term + 1))
    else node.outbox.sendAfterSync(peer, this.#buildRequest(MESSAGE.vote, node.term))
  }

  /** Counts the candidate's own vote once it is durable. */
  onWritten(): void {
    const node = this.#node
    if (node.role !== 'candidate' || this.#campaign!.votes.has(node.id)) return
    const { term: durable, votedFor } = node.outbox.durable
    if (durable !== node.term || votedFor !== node.id) return
    this.#campaign!.votes.set(node.id, true)
    this.#tally()
  }

  onPreVote(from: PeerId, request: VoteRequest): void {
    const node = this.#node
    const canVote = request.term > node.term || (request.term === node.term && this.#canVoteFor(from))
    const granted = canVote && !this.hasActiveLeader && node.log.isUpToDate(request.lastIndex, request.lastTerm)
    // A grant echoes the requested term. A rejection carries the local term, which may be newer.
    node.outbox.send(from, this.#buildReply(MESSAGE.preVoteReply, granted ? request.term : node.term, granted))
    // If two pre-votes cross, both would succeed and then split the vote. The member with the higher id withdraws.
    if (granted && node.role === 'preCandidate' && from < node.id) this.#lose()
  }

  /** Handles a vote request of the current term. */
  onVote(from: PeerId, request: VoteRequest): void {
    const node = this.#node
    if (!this.#canVoteFor(from) || !node.log.isUpToDate(request.lastIndex, request.lastTerm)) {
      this.rejectVote(from, request)
      return
    }
    node.vote(from)
    // Wait a full timeout, so that this member does not campaign while the new leader is still syncing.
    this.#fastTicksMax = null
    this.#resetTimer()
    node.outbox.sendAfterSync(from, this.#buildReply(MESSAGE.voteReply, node.term, true))
  }

  /** A rejection needs no durable state: it is sent immediately and leaves the local term unchanged. */
  rejectVote(from: PeerId, request: VoteRequest): void {
    this.#node.outbox.send(from, this.#buildReply(MESSAGE.voteReply, request.term, false))
  }

  /** A stale pre-vote reply is harmless, because only the real vote that follows is binding. */
  onPreVoteReply(from: PeerId, reply: VoteReply): void {
    const node = this.#node
    if (node.role !== 'preCandidate' || (reply.granted && reply.term !== node.term + 1)) return
    this.#recordVote(from, reply)
  }

  /** Handles a vote reply of the current term. */
  onVoteReply(from: PeerId, reply: VoteReply): void {
    if (this.#node.role === 'candidate') this.#recordVote(from, reply)
  }

  #recordVote(from: PeerId, { granted, commit, commitTerm }: VoteReply): void {
    const { membership, log } = this.#node
    const { votes } = this.#campaign!
    if (!membership.isVoter(from)) return
    if (log.isNewCommit(commit, commitTerm)) log.commitTo(commit)
    if (log.hasOutdatedConfig) {
      // The reply revealed a committed configuration, so this campaign uses an outdated set of voters.
      this.#hooks.becomeFollower(null)
      return
    }
    if (votes.get(from) === true) return
    votes.set(from, granted)
    this.#tally()
  }

  #buildReply(kind: VoteReply['kind'], replyTerm: Term, granted: boolean): VoteReply {
    const { commit, commitTerm } = this.#node.log
    return { kind, term: replyTerm, granted, commit, commitTerm }
  }

  #canVoteFor(peer: PeerId): boolean {
    const { votedFor, leader } = this.#node
    return votedFor === peer || (votedFor === null && leader === null)
  }

  /** Starts a new term and requests votes. The requests and the candidate's own vote wait for the sync. */
  #becomeCandidate(transfer: boolean): void {
    const node = this.#node
    node.role = 'candidate'
    node.leader = null
    node.enterTerm(term(node.term + 1))
    node.vote(node.id)
    this.#startCampaign({ votes: new Map(), transfer })
    const request = this.#buildRequest(MESSAGE.vote, node.term)
    for (const peer of node.membership.voters) {
      if (peer !== node.id && !node.disconnected.has(peer)) node.outbox.sendAfterSync(peer, request)
    }
  }

  #startCampaign(campaign: Campaign): void {
    this.#campaign = campaign
    this.#elapsed = 0
    this.#timeout = this.#randomTimeout()
  }

  #tally(): void {
    const node = this.#node
    const { votes } = this.#campaign!
    const result = node.membership.voteResult((peer) => {
      // The candidate's own vote depends on its disk, not on a link.
      return votes.get(peer) ?? (peer !== node.id && node.disconnected.has(peer) ? false : null)
    })
    if (result === 'lost') this.#lose()
    else if (result === 'won' && node.role === 'preCandidate') this.#becomeCandidate(false)
    else if (result === 'won')
      this.#hooks.becomeLeader([...votes].filter(([, granted]) => granted).map(([peer]) => peer))
  }

  #lose(): void {
    const fastTicksMax = this.#fastTicksMax
    const { electionTicksMin } = this.#node.limits
    this.#hooks.becomeFollower(null)
    // Exponential backoff resolves split votes.
    this.#fastTicksMax = fastTicksMax !== null && fastTicksMax * 2 < electionTicksMin ? fastTicksMax * 2 : null
    this.#resetTimer()
  }

  #buildRequest(kind: VoteRequest['kind'], requestTerm: number): VoteRequest {
    const { last, lastTerm } = this.#node.log
    return { kind, term: term(requestTerm), lastIndex: last, lastTerm, transfer: this.#campaign?.transfer ?? false }
  }

  #resetTimer(): void {
    this.#elapsed = 0
    const fast = this.#fastTicksMax
    this.#timeout = fast === null ? this.#randomTimeout() : 1 + Math.floor(this.#node.random() * fast)
  }

  #randomTimeout(): number {
    const { electionTicksMin: min, electionTicksMax: max } = this.#node.limits
    return min + Math.floor(this.#node.random() * (max - min + 1))
  }
}
