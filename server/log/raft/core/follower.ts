/**
 * The follower's side of log replication: appends the leader's entries if the logs match, and otherwise rejects them
 * with a conflict hint. (Raft paper, figure 2.)
 *
 * Invariants: only durable entries are acknowledged. The commit index never passes the last entry that is known to
 * match the leader's log.
 */
import { type LogIndex, logIndex, type PeerId, type Term, term } from '@leasehold/protocol'
import type { Node } from './node.js'
import { type AckCheck, type Append, type Heartbeat, type LogEntry, MESSAGE, type SnapshotOffer } from './types.js'

const NO_INDEX = logIndex(0)

export class Follower<E extends LogEntry> {
  readonly #node: Node<E>
  /** The log matches that of the leader of `#term` up to this index. */
  #matched: LogIndex = NO_INDEX
  #term: Term

  constructor(node: Node<E>) {
    this.#node = node
    this.#term = node.term
  }

  onAppend(from: PeerId, append: Append<E>): void {
    const { log, outbox } = this.#node
    const { entries } = append
    const end = logIndex(append.previousIndex + entries.length)
    // Committed entries are the same in every log, so the consistency check can start at the commit index.
    const beforeCommit = append.previousIndex < log.commit
    const checkIndex = beforeCommit ? logIndex(Math.min(log.commit, end)) : append.previousIndex
    const leaderTerm =
      checkIndex === append.previousIndex ? append.previousTerm : entries[checkIndex - append.previousIndex - 1]!.term
    const localTerm = log.termAt(checkIndex)
    if (beforeCommit && localTerm !== null && localTerm !== leaderTerm) return // No real leader contradicts a committed entry.
    if (!beforeCommit && localTerm !== leaderTerm) {
      this.#reject(from, append)
      return
    }
    if (!this.#appendEntries(entries, checkIndex - append.previousIndex)) return
    const skipReply = entries.length === 0 && this.#isCommitUpdate(append)
    this.#advanceMatch(end)
    this.#advanceCommit(append.commit)
    if (!skipReply) {
      outbox.sendAfterSync(from, {
        kind: MESSAGE.appendReply,
        term: this.#node.term,
        accepted: true,
        index: end,
        hintIndex: NO_INDEX,
        hintTerm: term(0),
      })
    }
  }

  onHeartbeat(from: PeerId, heartbeat: Heartbeat): void {
    this.#advanceCommit(heartbeat.commit)
    const { outbox, term } = this.#node
    outbox.send(from, { kind: MESSAGE.heartbeatReply, term, round: heartbeat.round })
  }

  /**
   * Replies to a snapshot offer if the log already has everything in the snapshot. That happens when a link broke
   * before the entries were acknowledged, so they are here but not known to be committed. Without this reply, a leader
   * that has trimmed them would keep sending a snapshot that this member would keep rejecting.
   */
  onSnapshot(from: PeerId, offer: SnapshotOffer): void {
    const { log, outbox, term } = this.#node
    if (log.termAt(offer.index) === offer.lastTerm) {
      this.#advanceMatch(offer.index)
      this.#advanceCommit(offer.index)
    }
    if (log.commit < offer.index) return
    outbox.sendAfterSync(from, { kind: MESSAGE.snapshotReply, term, installed: true, index: log.commit })
  }

  /**
   * Whether the data directory has lost something that this member acknowledged. An acknowledgment is sent only after
   * its term and entries are synced. So the stored term cannot be lower afterward, and within that term the leader
   * overwrites none of the entries. In a later term another leader may have, so nothing is concluded. A check can
   * therefore arrive arbitrarily late without causing a false positive.
   */
  hasLost({ term, index, entryTerm }: AckCheck): boolean {
    const { term: currentTerm, log } = this.#node
    if (term !== currentTerm) return term > currentTerm
    const localTerm = log.termAt(index)
    return index > log.last || (entryTerm > 0 && localTerm !== null && localTerm !== entryTerm)
  }

  /** Called after a snapshot has replaced the log. Committed entries match every leader's log. */
  onSnapshotRestored(): void {
    this.#matched = this.#node.log.commit
    this.#term = this.#node.term
  }

  /** Appends the entries after the first `skip`. Returns false if that would overwrite a committed entry. */
  #appendEntries(entries: readonly E[], skip: number): boolean {
    const { log } = this.#node
    let i = skip
    // Only a conflict truncates the log: this append may be older than entries that are already here.
    while (i < entries.length && log.termAt(entries[i]!.index) === entries[i]!.term) i++
    if (i === entries.length) return true
    const { index } = entries[i]!
    if (index <= log.commit) return false
    if (index <= log.last) log.truncate(index)
    for (; i < entries.length; i++) log.append(entries[i]!)
    return true
  }

  /** Whether an empty append only advances the commit index over acknowledged entries, and so needs no reply. */
  #isCommitUpdate({ previousIndex, commit }: Append<E>): boolean {
    const { log } = this.#node
    const acknowledged = this.#matchedInTerm >= previousIndex && log.synced >= previousIndex
    return acknowledged && Math.min(commit, previousIndex) > log.commit
  }

  #reject(from: PeerId, append: Append<E>): void {
    const { log, outbox, term: currentTerm } = this.#node
    // The hint skips whole terms that cannot match, so the leader needs one probe per term, not one per entry.
    const hintIndex = log.lastAtMost(logIndex(Math.min(append.previousIndex, log.last)), append.previousTerm)
    outbox.send(from, {
      kind: MESSAGE.appendReply,
      term: currentTerm,
      accepted: false,
      index: append.previousIndex,
      hintIndex: logIndex(Math.max(0, hintIndex)),
      hintTerm: log.termAt(hintIndex) ?? term(0),
    })
  }

  get #matchedInTerm(): LogIndex {
    return this.#term === this.#node.term ? this.#matched : NO_INDEX
  }

  #advanceMatch(index: LogIndex): void {
    this.#matched = logIndex(Math.max(this.#matchedInTerm, index))
    this.#term = this.#node.term
  }

  #advanceCommit(index: LogIndex): void {
    const commit = logIndex(Math.min(index, this.#matchedInTerm))
    if (commit > this.#node.log.commit) this.#node.log.commitTo(commit)
  }
}
