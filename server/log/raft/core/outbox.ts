/**
 * Outgoing messages and pending writes of the Raft core.
 *
 * Invariant: granted votes, vote requests and acknowledgments are sent only after the state that they depend on is
 * durable. All other messages are sent immediately.
 */
import type { PeerId } from '@leasehold/protocol'
import type { Log } from './log.js'
import { type Envelope, type HardState, type LogEntry, MESSAGE, type Message, type Write } from './types.js'

export class RaftOutbox<E extends LogEntry> {
  readonly #log: Log<E>
  #messages: Envelope<E>[] = []
  /** Messages that wait for a sync. All are of the current term, with at most one per peer and kind. */
  #afterSync: Envelope<E>[] = []
  /** The term and vote for the next write, if they have changed. */
  #hardState: HardState | null = null
  /** The term and vote in the write in flight, if it has any. */
  #inFlightState: HardState | null = null
  #inFlight = false
  #durable: HardState

  constructor(log: Log<E>, durable: HardState) {
    this.#log = log
    this.#durable = durable
  }

  /** The term and vote that are on disk. */
  get durable(): HardState {
    return this.#durable
  }

  send(to: PeerId, message: Message<E>): void {
    this.#messages.push({ to, message })
  }

  /** Sends the message once everything that is now staged or in flight is durable. */
  sendAfterSync(to: PeerId, message: Message<E>): void {
    if (!this.#unsynced) {
      this.send(to, message)
      return
    }
    // The highest acknowledgment subsumes the others, so they do not pile up behind a slow disk.
    const existing = this.#afterSync.findIndex((p) => p.to === to && p.message.kind === message.kind)
    if (existing < 0) this.#afterSync.push({ to, message })
    else if (!acknowledgesLess(message, this.#afterSync[existing]!.message)) this.#afterSync[existing] = { to, message }
  }

  /** Stages a new term or vote. A new term drops the waiting messages of earlier terms. */
  stageHardState(state: HardState): void {
    const before = this.#hardState ?? this.#inFlightState ?? this.#durable
    if (state.term > before.term) this.#afterSync = []
    this.#hardState = state
  }

  /** Drops vote requests that still wait for a sync, because the campaign is over. */
  dropVoteRequests(): void {
    if (this.#afterSync.length > 0) this.#afterSync = this.#afterSync.filter((p) => p.message.kind !== MESSAGE.vote)
  }

  takeMessages(): readonly Envelope<E>[] {
    const out = this.#messages
    if (out.length > 0) this.#messages = []
    return out
  }

  takeWrite(): Write<E> | null {
    if (this.#inFlight || !this.#unsynced) return null
    const write = { hardState: this.#hardState, entries: this.#log.stage(), replies: this.#afterSync }
    this.#inFlight = true
    this.#inFlightState = this.#hardState
    this.#hardState = null
    this.#afterSync = []
    return write
  }

  written(): void {
    if (!this.#inFlight) throw new Error('no write is in flight')
    this.#inFlight = false
    this.#durable = this.#inFlightState ?? this.#durable
    this.#inFlightState = null
    this.#log.markSynced()
    if (this.#unsynced) return
    // Nothing is staged, so these messages depended only on the write that has just completed.
    for (const waiting of this.#afterSync) this.#messages.push(waiting)
    this.#afterSync = []
  }

  /** Called when a snapshot replaces the log. Drops the acknowledgments of the old log. */
  onSnapshotRestored(): void {
    if (this.#inFlight) throw new Error('cannot restore a snapshot while a write is in flight')
    this.#afterSync = []
  }

  get #unsynced(): boolean {
    return this.#inFlight || this.#hardState !== null || this.#log.hasStaged
  }
}

/** Whether `a` acknowledges fewer entries than `b`, as the reply to a delayed or duplicate append does. */
function acknowledgesLess<E extends LogEntry>(a: Message<E>, b: Message<E>): boolean {
  return a.kind === MESSAGE.appendReply && b.kind === MESSAGE.appendReply && a.index < b.index
}
