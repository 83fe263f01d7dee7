/**
 * What members tell each other once a second, while anybody asks by key: which keys ask for most, and, of whoever leads, which buckets have changed, so
 * that the next leader goes on from there. Of a bounded size, however much is asked for. Any of it may be lost: it is told again.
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
  readonly #keyed: KeyAccounts
  readonly #keeper: BucketPersistence
  readonly #clock: Clock
  readonly #telemetry: Telemetry
  readonly #talks = new Map<PeerId, { readonly summary: Summary; readonly atMs: number }>()
  readonly #copies: LeaderCatchUp
  #evicted = 0
  #stop: (() => void) | null = null

  constructor(replica: Replica, keyed: KeyAccounts, keeper: BucketPersistence, clock: Clock, telemetry: Telemetry) {
    this.#replica = replica
    this.#keyed = keyed
    this.#keeper = keeper
    this.#copies = new LeaderCatchUp(replica, keyed.buckets)
    this.#clock = clock
    this.#telemetry = telemetry
  }

  /** Somebody asks by key. */
  start(nowMs: number): void {
    this.#copies.look(nowMs)
    this.#stop ??= this.#clock.every(L.exchangeMs, () => this.#turn())
  }

  /** A leader tells what has changed since its last turn. */
  close(nowMs: number): void {
    if (this.#stop !== null) this.#copies.passOn(nowMs)
    this.#stop?.()
    this.#stop = null
  }

  /** This member's own, and what others have told lately. */
  summaries(nowMs: number): readonly Summary[] {
    const own = this.#keyed.talkers(nowMs).summary(L.topKeyCounters, Number.POSITIVE_INFINITY, nowMs)
    const summaries = [own]
    for (const { summary, atMs } of this.#talks.values()) if (nowMs - atMs < L.exchangedMs) summaries.push(summary)
    return summaries
  }

  heardTalk(from: PeerId, { summary }: TalkMessage, nowMs: number): void {
    for (const [peer, { atMs }] of this.#talks) if (nowMs - atMs >= L.exchangedMs) this.#talks.delete(peer)
    this.#talks.set(from, { summary, atMs: nowMs })
  }

  heardOfCopies(from: PeerId, message: CopyMessage, nowMs: number): void {
    this.start(nowMs)
    this.#copies.heard(from, message, nowMs)
  }

  #turn(): void {
    const nowMs = this.#clock.monotonicMs()
    const { buckets } = this.#keyed
    this.#keyed.sweep(nowMs)
    const summary = this.#keyed.talkers(nowMs).summary(L.topKeysSentMax, L.keyBytesMax, nowMs)
    if (summary.rows.length > 0) {
      const talk = encodeKeyMessage({ kind: KEY_MESSAGE.topKeys, summary })
      for (const peer of this.#copies.peers) this.#replica.sendToPeer(peer, talk)
    }
    this.#copies.turn(nowMs)
    buckets.sweep(nowMs)
    this.#keeper.turn(nowMs)
    this.#telemetry.gauge('quota_key_buckets', buckets.count)
    this.#telemetry.gauge('quota_keys_evicted', buckets.evicted)
    if (buckets.evicted > this.#evicted) {
      this.#telemetry.log('warn', 'more keys are active than there is room for', { buckets: buckets.count })
    }
    this.#evicted = buckets.evicted
    if (nowMs - this.#keyed.askedMs >= L.exchangeIdleMs && buckets.empty && !this.#copies.busy) this.close(nowMs)
  }
}
