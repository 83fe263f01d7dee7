/**
 * The leader's side of log replication: decides what to send each follower, and handles the replies. Messages are built
 * when the driver takes them, so entries that were proposed together share one append with the commit index.
 *
 * Invariants: appends in flight never exceed a follower's window. A reply to an earlier probe is never mistaken for the
 * reply to the latest one.
 */
import { type LogIndex, logIndex, type PeerId, term } from '@leasehold/protocol'
import type { Node } from './node.js'
import type { Progress } from './progress.js'
import type { ProgressTracker } from './progress-tracker.js'
import { type Append, type AppendReply, type Fetch, type LogEntry, MESSAGE, type SnapshotReply } from './types.js'

const NO_TERM = term(0)

export class Replication<E extends LogEntry> {
  readonly #node: Node<E>
  readonly #tracker: ProgressTracker<E>
  #fetches: Fetch[] = []
  #snapshots: PeerId[] = []
  #nowTick = 0
  #defersCommitUpdates = false
  /** The last append, reused for followers at the same index. Valid within one `pump`, while the log cannot change. */
  #lastAppend: Append<E> | null = null

  constructor(node: Node<E>, tracker: ProgressTracker<E>) {
    this.#node = node
    this.#tracker = tracker
  }

  /** Puts everything that may be sent now into the outbox. */
  pump(nowTick: number, round: number, defersCommitUpdates: boolean): void {
    this.#nowTick = nowTick
    this.#defersCommitUpdates = defersCommitUpdates
    for (const progress of this.#tracker.others) {
      if (!progress.connected || progress.state === 'lost') continue
      // Send the check first, so that the follower runs it before other messages change its term or log.
      if (progress.ackCheckDue) this.#sendAckCheck(progress)
      if (progress.heartbeatDue) this.#sendHeartbeat(progress, round)
      if (progress.state === 'replicate') this.#replicate(progress)
      else if (nowTick < progress.retryTick) continue
      else if (progress.state === 'probe') this.#sendProbe(progress)
      else this.#sendSnapshotOffer(progress)
    }
    this.#lastAppend = null
  }

  /** Unpauses probing when the first entries of the term are proposed, so that the first probe carries them. */
  startProbing(): void {
    for (const progress of this.#tracker.others) progress.paused = false
  }

  takeFetches(): readonly Fetch[] {
    const out = this.#fetches
    if (out.length > 0) this.#fetches = []
    return out
  }

  takeSnapshots(): readonly PeerId[] {
    const out = this.#snapshots
    if (out.length > 0) this.#snapshots = []
    return out
  }

  onAppendReply(progress: Progress, reply: AppendReply): void {
    const { log } = this.#node
    if (!reply.accepted) {
      this.#onRejected(progress, reply)
      return
    }
    if (reply.index > log.last || reply.index < progress.match) return
    const advanced = reply.index > progress.match
    progress.match = reply.index
    progress.inflights.acknowledge(reply.index)
    if (progress.next <= reply.index) progress.next = logIndex(reply.index + 1)
    if (progress.state === 'probe' && (advanced || reply.index === progress.next - 1)) progress.becomeReplicate()
    else if (progress.state === 'snapshot' && log.termAt(reply.index) !== null) progress.becomeReplicate()
  }

  /** The follower is reachable. If it has unacknowledged entries, another append detects whether they were lost. */
  onHeartbeatReply(progress: Progress): void {
    // Do not probe again too soon: a heartbeat reply can overtake the probe's reply, which waits for a sync.
    if (this.#nowTick - progress.probedTick >= this.#node.limits.heartbeatTicks) progress.paused = false
    progress.appendDue = progress.match < progress.next - 1
  }

  onSnapshotReply(progress: Progress, reply: SnapshotReply): void {
    if (progress.state === 'replicate') return
    if (!reply.installed) this.snapshotFailed(progress.peer)
    // Ignore a reply to an earlier offer, but accept one that arrives after this snapshot was abandoned.
    else if (reply.index >= progress.snapshotIndex && reply.index <= this.#node.log.last) {
      const next = logIndex(Math.max(progress.match, reply.index) + 1)
      // Each repeated offer gets a reply. Probing for each could find the log trimmed, and send a needless snapshot.
      if (progress.state !== 'probe' || progress.next !== next) progress.becomeProbe(next)
      progress.retryTick = 0
    }
  }

  snapshotFailed(peer: PeerId): void {
    const progress = this.#tracker.get(peer)
    if (progress?.state !== 'snapshot') return
    this.#restartProbe(progress)
    progress.retryTick = this.#nowTick + this.#node.limits.electionTicksMin
  }

  linkDown(peer: PeerId): void {
    const progress = this.#tracker.get(peer)
    if (progress === undefined) return
    progress.connected = false
    progress.lastActiveTick = Number.NEGATIVE_INFINITY
    // Everything in flight is lost.
    if (progress.state !== 'lost') this.#restartProbe(progress)
  }

  linkUp(peer: PeerId): void {
    const progress = this.#tracker.get(peer)
    if (progress === undefined) return
    progress.connected = true
    progress.paused = false
    progress.retryTick = 0
    progress.heartbeatDue = true
    progress.ackCheckDue = progress.match > 0
  }

  fetched(peer: PeerId, entries: readonly E[]): void {
    const { log } = this.#node
    const progress = this.#tracker.get(peer)
    if (!progress?.fetching) return
    progress.fetching = false
    const matches = entries.every(({ index, term }, i) => index === progress.next + i && log.termAt(index) === term)
    if (progress.state !== 'replicate' || entries.length === 0 || !matches || !progress.inflights.open) return
    this.#sendEntries(progress, entries)
    this.#lastAppend = null
  }

  fetchFailed(peer: PeerId): void {
    const progress = this.#tracker.get(peer)
    if (!progress?.fetching) return
    progress.fetching = false
    if (progress.state === 'replicate') this.#startSnapshot(progress)
  }

  /**
   * Asks the follower to verify that it still has what it acknowledged in this term. The leader cannot distinguish a
   * rolled-back directory from a delayed rejection. The follower can: if it lost nothing, it has the entry.
   */
  #sendAckCheck(progress: Progress): void {
    const { outbox, term, log } = this.#node
    const { peer, match: index } = progress
    progress.ackCheckDue = false
    outbox.send(peer, { kind: MESSAGE.ackCheck, term, index, entryTerm: log.termAt(index) ?? NO_TERM })
  }

  #sendHeartbeat(progress: Progress, round: number): void {
    const { outbox, term, log } = this.#node
    progress.heartbeatDue = false
    const commit = logIndex(Math.min(log.commit, progress.match))
    outbox.send(progress.peer, { kind: MESSAGE.heartbeat, term, commit, round })
    if (progress.sentCommit < commit) progress.sentCommit = commit
  }

  /** Sends one append and pauses. It carries entries if they are in memory, so a correct guess costs no round trip. */
  #sendProbe(progress: Progress): void {
    if (progress.paused) return
    const { log } = this.#node
    if (log.termAt(logIndex(progress.next - 1)) === null) {
      this.#startSnapshot(progress)
      return
    }
    const inMemory = progress.next <= log.last && progress.next >= log.inMemoryFrom
    const entries = inMemory ? this.#entriesFrom(progress.next) : []
    this.#send(progress, this.#buildAppend(progress.next, entries))
    progress.paused = true
    progress.probedTick = this.#nowTick
  }

  #replicate(progress: Progress): void {
    const { log } = this.#node
    // Check this even if the window is full: the appends in flight may be lost, and the next entries are trimmed.
    if (log.termAt(logIndex(progress.next - 1)) === null) {
      this.#startSnapshot(progress)
      return
    }
    while (progress.next <= log.last && progress.inflights.open && !progress.fetching) {
      if (progress.next < log.inMemoryFrom) this.#fetch(progress)
      else this.#sendEntries(progress, this.#entriesFrom(progress.next))
    }
    const commit = Math.min(log.commit, progress.next - 1)
    if (progress.appendDue || (progress.sentCommit < commit && !this.#defersCommitUpdates))
      this.#send(progress, this.#buildAppend(progress.next, []))
  }

  #sendEntries(progress: Progress, entries: readonly E[]): void {
    const append = this.#buildAppend(progress.next, entries)
    let bytes = 0
    for (let i = 0; i < entries.length; i++) bytes += entries[i]!.bytes
    progress.next = logIndex(progress.next + entries.length)
    progress.inflights.push(logIndex(progress.next - 1), bytes)
    this.#send(progress, append)
  }

  #send(progress: Progress, append: Append<E>): void {
    this.#node.outbox.send(progress.peer, append)
    progress.appendDue = false
    progress.sentCommit = logIndex(Math.min(append.commit, append.previousIndex + append.entries.length))
  }

  #entriesFrom(next: LogIndex): readonly E[] {
    const { log, limits } = this.#node
    const cached = this.#lastAppend
    if (cached !== null && cached.previousIndex === next - 1 && cached.entries.length > 0) return cached.entries
    return log.slice(next, log.last, limits.appendBytesMax, limits.appendEntriesMax)
  }

  #buildAppend(next: LogIndex, entries: readonly E[]): Append<E> {
    const { term, log } = this.#node
    const previousIndex = logIndex(next - 1)
    const cached = this.#lastAppend
    if (cached !== null && cached.previousIndex === previousIndex && cached.entries.length === entries.length)
      return cached
    const previousTerm = log.termAt(previousIndex)!
    this.#lastAppend = { kind: MESSAGE.append, term, previousIndex, previousTerm, commit: log.commit, entries }
    return this.#lastAppend
  }

  #fetch(progress: Progress): void {
    const { log, limits } = this.#node
    const end = Math.min(log.inMemoryFrom - 1, progress.next + limits.appendEntriesMax - 1)
    progress.fetching = true
    this.#fetches.push({
      to: progress.peer,
      from: progress.next,
      through: logIndex(end),
      bytesMax: limits.appendBytesMax,
    })
  }

  #startSnapshot(progress: Progress): void {
    const { log } = this.#node
    progress.becomeSnapshot(log.applied, log.termAt(log.applied)!)
    this.#sendSnapshotOffer(progress)
    this.#snapshots.push(progress.peer)
  }

  /** The offer is repeated periodically, because the reply may be lost. A follower that has the index replies. */
  #sendSnapshotOffer(progress: Progress): void {
    const { outbox, term, limits } = this.#node
    const { peer, snapshotIndex: index, snapshotTerm: lastTerm } = progress
    outbox.send(peer, { kind: MESSAGE.snapshot, term, index, lastTerm })
    progress.retryTick = this.#nowTick + limits.electionTicksMin
  }

  /** Probes again from `match`, or from the end of the log if the follower has acknowledged nothing. */
  #restartProbe(progress: Progress): void {
    progress.becomeProbe(logIndex((progress.match > 0 ? progress.match : this.#node.log.last) + 1))
  }

  #onRejected(progress: Progress, reply: AppendReply): void {
    const { log } = this.#node
    // It rejects an index that it has acknowledged: either the reply is stale, or its directory was rolled back.
    if (progress.match > 0 && reply.index <= progress.match) progress.ackCheckDue = true
    if (progress.state === 'replicate') {
      // An append was lost, unless the index has since been acknowledged, in which case the rejection is stale.
      if (reply.index > progress.match) this.#restartProbe(progress)
    } else if (progress.state === 'probe' && reply.index === progress.next - 1) {
      const hint = logIndex(Math.min(reply.hintIndex, log.last))
      // Skip back to the last local entry whose term the follower may share.
      const candidate = reply.hintTerm > 0 ? log.lastAtMost(hint, reply.hintTerm) : hint
      progress.becomeProbe(logIndex(Math.max(progress.match, Math.min(reply.index - 1, candidate)) + 1))
    }
  }
}
