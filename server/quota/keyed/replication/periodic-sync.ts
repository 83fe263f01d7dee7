/**
 * The background work of per-key quotas, run once a second while they are in use: exchange top-key summaries,
 * replicate changed buckets, drop full ones, and persist. What each tick sends is bounded, whatever the load.
 */
import type { PeerId } from '@leasehold/protocol'
import type { Clock, Telemetry } from '../../../ports/index.js'
import type { Replica } from '../../../replica/index.js'
import { QUOTA_LIMITS as L } from '../../limits.js'
import type { Summary } from '../../top-keys/space-saving.js'
import type { KeyAccounts } from '../key-accounts.js'
import { type CopyMessage, encodeKeyMessage, KEY_MESSAGE, type TalkMessage } from '../messages.js'
import type { BucketPersistence } from '../store/persistence.js'
import { LeaderCatchUp } from './leader-catch-up.js'

export class Exchange {
  readonly #replica: Replica
  readonly #accounts: KeyAccounts
  readonly #persistence: BucketPersistence
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  readonly #peerSummaries = new Map<PeerId, { readonly summary: Summary; readonly atMs: number }>()
  readonly #catchUp: LeaderCatchUp
  #evicted = 0
  #stopTimer: (() => void) | null = null

  constructor(replica: Replica, keyed: KeyAccounts, keeper: BucketPersistence, clock: Clock, telemetry: Telemetry) {
    this.#replica = replica
    this.#accounts = keyed
    this.#persistence = keeper
    this.#catchUp = new LeaderCatchUp(replica, keyed.buckets)
    this.#clock = clock
    this.#telemetry = telemetry
  }

  /** Starts the timer unless it is running, and checks for a change of leadership. */
  start(nowMs: number): void {
    this.#catchUp.look(nowMs)
    this.#stopTimer ??= this.#clock.every(L.exchangeMs, () => this.#tick())
  }

  /** Stops the timer. A leader first replicates what has changed since its last tick. */
  close(nowMs: number): void {
    if (this.#stopTimer !== null) this.#catchUp.passOn(nowMs)
    this.#stopTimer?.()
    this.#stopTimer = null
  }

  /** This member's top-key summary, and the recent ones of the other members. */
  summaries(nowMs: number): readonly Summary[] {
    const own = this.#accounts.talkers(nowMs).summary(L.topKeyCounters, Number.POSITIVE_INFINITY, nowMs)
    const summaries = [own]
    for (const { summary, atMs } of this.#peerSummaries.values()) if (nowMs - atMs < L.exchangedMs) summaries.push(summary)
    return summaries
  }

  heardTalk(from: PeerId, { summary }: TalkMessage, nowMs: number): void {
    for (const [peer, { atMs }] of this.#peerSummaries) if (nowMs - atMs >= L.exchangedMs) this.#peerSummaries.delete(peer)
    this.#peerSummaries.set(from, { summary, atMs: nowMs })
  }

  heardOfCopies(from: PeerId, message: CopyMessage, nowMs: number): void {
    this.start(nowMs)
    this.#catchUp.heard(from, message, nowMs)
  }

  #tick(): void {
    const nowMs = this.#clock.monotonicMs()
    const { buckets } = this.#accounts
    this.#accounts.sweep(nowMs)
    const summary = this.#accounts.talkers(nowMs).summary(L.topKeysSentMax, L.keyBytesMax, nowMs)
    if (summary.rows.length > 0) {
      const talk = encodeKeyMessage({ kind: KEY_MESSAGE.topKeys, summary })
      for (const peer of this.#catchUp.peers) this.#replica.sendToPeer(peer, talk)
    }
    this.#catchUp.turn(nowMs)
    buckets.sweep(nowMs)
    this.#persistence.turn(nowMs)
    this.#telemetry.gauge('quota_key_buckets', buckets.count)
    this.#telemetry.gauge('quota_keys_evicted', buckets.evicted)
    if (buckets.evicted > this.#evicted) {
      this.#telemetry.log('warn', 'evicted active per-key buckets; raise --quota-keys', { buckets: buckets.count })
    }
    this.#evicted = buckets.evicted
    if (nowMs - this.#accounts.askedMs >= L.exchangeIdleMs && buckets.empty && !this.#catchUp.busy) this.close(nowMs)
  }
}
