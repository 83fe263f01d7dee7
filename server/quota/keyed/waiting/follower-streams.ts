/** The leader's end of each follower's stream: it passes waiters to the queues, and returns their results. */
import type { PeerId } from '@leasehold/protocol'
import type { Replica } from '../../../replica/index.js'
import { QUOTA_LIMITS as L } from '../../limits.js'
import { type Batch, encodeKeyMessage, KEY_MESSAGE, type WaitMessage, type WaitResult } from '../messages.js'
import { type LeaderQueues, Source } from './leader-queues.js'
import { Stream } from './stream.js'

interface Follower {
  readonly stream: Stream<WaitResult>
  readonly source: Source
  heardMs: number
  /** It has sent a message that must be answered. */
  asked: boolean
  /** When its youngest take arrived, on its own clock and on the leader's. */
  youngest: readonly [theirs: number, ours: number]
}

export class FollowerStreams {
  readonly #replica: Replica
  readonly #queues: LeaderQueues
  /** An entry outlives its waiters, so that a late duplicate is still recognized. */
  readonly #followers = new Map<PeerId, Follower>()

  constructor(replica: Replica, queues: LeaderQueues) {
    this.#replica = replica
    this.#queues = queues
  }

  receive(from: PeerId, message: WaitMessage, nowMs: number): void {
    const follower = this.#open(from, message)
    if (follower === null) {
      this.#send(from, { stream: message.stream, seq: 0, ack: 0, rows: [] })
      return
    }
    const { stream, source } = follower
    const rows = stream.receive(message)
    follower.heardMs = nowMs
    follower.asked ||= rows.length > 0 || message.ping
    if (rows.length > 0 || (stream.isIdle && source.results.length < L.keyBatchMax)) this.#queues.resume(source)
    const offsetMs = nowMs - message.nowMs
    for (const row of rows) {
      let sinceMs = row.sinceMs + offsetMs
      // The offset varies with each message's delay, which must not reorder the takes of one member.
      if (row.sinceMs >= follower.youngest[0]) {
        sinceMs = Math.max(sinceMs, follower.youngest[1])
        follower.youngest = [row.sinceMs, sinceMs]
      }
      this.#queues.submit(source, { ...row, sinceMs, untilMs: row.untilMs + offsetMs }, nowMs)
    }
  }

  /** Sends new results and acknowledgments. A lost message is repeated in reply to the follower's next ping. */
  flush(): void {
    for (const [peer, follower] of this.#followers) {
      const { stream, source } = follower
      const starts = stream.isIdle && source.results.length > 0
      if (starts) stream.start(source.results.splice(0, L.keyBatchMax))
      if (starts || follower.asked) this.#send(peer, stream.batch)
      follower.asked = false
      source.ready = stream.isIdle
    }
  }

  /** Frees the places of silent followers, and forgets members that were removed. */
  expire(nowMs: number): void {
    for (const [peer, { source, heardMs }] of this.#followers) {
      if (nowMs - heardMs < L.keyFollowerSilenceMs) continue
      this.#queues.drop(source)
      if (nowMs - heardMs >= L.keyDedupMs) this.#followers.delete(peer)
    }
  }

  clear(): void {
    this.#followers.clear()
  }

  /** Returns null if the stream is unknown and the message is not its first. A new stream replaces the previous one. */
  #open(from: PeerId, { stream, seq, ack, rows }: WaitMessage): Follower | null {
    const known = this.#followers.get(from)
    if (known?.stream.id === stream) return known
    if (seq !== 1 || ack !== 0 || rows.length === 0) return null
    if (known !== undefined) this.#queues.drop(known.source)
    const youngest = [Number.NEGATIVE_INFINITY, Number.NEGATIVE_INFINITY] as const
    const follower = {
      stream: new Stream<WaitResult>(stream),
      source: new Source('follower'),
      heardMs: 0,
      asked: true,
      youngest,
    }
    this.#followers.set(from, follower)
    return follower
  }

  #send(to: PeerId, batch: Batch<WaitResult>): void {
    this.#replica.sendToPeer(to, encodeKeyMessage({ kind: KEY_MESSAGE.waited, ...batch }))
  }
}
