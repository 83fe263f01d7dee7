/** Limits by key as the desk uses them: who has his answer at once, what is asked of whoever leads, and what members tell each other about keys. */
import {
  type KeyChange,
  type PeerId,
  ProtocolError,
  type QuotaView,
  type TakeItem,
  type TopQuery,
} from '@leasehold/protocol'
import type { Clock, Random, Telemetry } from '../../ports/index.js'
import type { Replica } from '../../replica/index.js'
import { QUOTA_LIMITS as L } from '../limits.js'
import type { Top } from '../quota-service.js'
import { type Ask, type Asks, OWED } from '../shared/pending-requests.js'
import { mergeSummaries } from '../top-keys/space-saving.js'
import { type ChangeOutcome, KeyChanges } from './adjustment-forwarder.js'
import { KeyAccount } from './key-account.js'
import { KeyAccounts } from './key-accounts.js'
import { KeyAsks, peekOf } from './leader-requests.js'
import { decodeKeyMessage, KEY_MESSAGE, type KeyMessage } from './messages.js'
import { Exchange } from './replication/periodic-sync.js'
import { KeyBuckets, type KeyShare } from './store/bucket-store.js'
import { BucketPersistence, type KeyFiles } from './store/persistence.js'
import { SECRET_BYTES } from './store/siphash.js'

export interface KeyedLimiterDeps {
  readonly replica: Replica
  readonly clock: Clock
  readonly random: Random
  readonly telemetry: Telemetry
  /** Active keys that have a bucket each. */
  readonly keysMax: number
  /** Null: nothing is kept on disk. */
  readonly files: KeyFiles | null
  /** Those who wait. */
  readonly asks: Asks
  /** The ask with this number was answered. */
  readonly shared: (seq: number) => void
}

export class KeyedLimiter {
  readonly #parts: KeyedLimiterDeps
  readonly #keyed: KeyAccounts
  readonly #asks: KeyAsks
  readonly #changes: KeyChanges
  readonly #exchange: Exchange
  readonly #keeper: BucketPersistence
  readonly #unhear: () => void
  #disarm: (() => void) | null = null

  constructor(parts: KeyedLimiterDeps) {
    const { replica, clock, random, telemetry, keysMax, files } = parts
    const buckets = new KeyBuckets(keysMax, random.bytes(SECRET_BYTES))
    this.#parts = parts
    this.#keyed = new KeyAccounts(replica, buckets, () => this.soon())
    this.#asks = new KeyAsks(replica, this.#keyed, random)
    this.#changes = new KeyChanges(replica, this.#keyed)
    this.#keeper = new BucketPersistence(files, replica, buckets, telemetry)
    this.#exchange = new Exchange(replica, this.#keyed, this.#keeper, clock, telemetry)
    this.#unhear = replica.onPeerMessage((from, message) => this.#told(from, message))
  }

  /** What was kept on disk. To be called before anybody asks. */
  async load(nowMs: number): Promise<void> {
    if (await this.#keeper.load(nowMs)) this.#exchange.start(nowMs)
  }

  /** Somebody asks for it, whether or not he gets it. */
  count(item: TakeItem, nowMs: number): void {
    this.#exchange.start(nowMs)
    this.#keyed.count(item, nowMs)
  }

  /** Where this member leads, and nobody waits for the key: the answer at once. Null: it has to be asked for. */
  here(view: QuotaView, item: TakeItem, nowMs: number): KeyShare | null {
    if (!this.#parts.replica.leads || !this.#keyed.idle(item)) return null
    const { cost, plan } = item
    return this.#keyed.buckets.ask(view, item.key!, { least: cost, wanted: cost, back: 0, plan }, nowMs)
  }

  /** What is left under a key, as whoever leads has it; null where nobody says so in time. */
  peek(view: QuotaView, item: TakeItem, nowMs: number, told: (left: KeyShare | null) => void): void {
    if (this.#parts.replica.leads) {
      told(this.#keyed.buckets.ask(view, item.key!, peekOf(item), nowMs))
      return
    }
    this.#asks.peek({ item, sinceMs: nowMs, told })
    this.soon()
  }

  /** Puts right what was counted under a key, at whoever leads. Who is refused here under this key asks anew. */
  change(change: KeyChange, nowMs: number, told: (outcome: ChangeOutcome) => void): void {
    this.#exchange.start(nowMs)
    this.#changes.change(change, nowMs, (outcome) => {
      this.#keyed.doubt(change.quota, change.key)
      told(outcome)
    })
    this.#changes.look(nowMs)
  }

  /** Null: there are too many. */
  account(item: TakeItem, nowMs: number): KeyAccount | null {
    return this.#keyed.account(this.#parts.replica.state.quota(item.quota)!, item, nowMs)
  }

  /** Where this member leads it has its answer at once. Nobody waits in front of it. */
  fetch(ask: Ask, nowMs: number): void {
    if ((ask.owed & OWED.keys) === 0 || !this.#parts.replica.leads) return
    for (const { account, tokens, least } of ask.needs) {
      if (!(account instanceof KeyAccount) || account.freeAt(nowMs) >= tokens) continue
      this.#asks.fetch(account, Math.max(1, least - account.free), tokens - account.free, nowMs)
    }
    ask.owed &= ~OWED.keys
  }

  /** Somebody waits. */
  soon(): void {
    if (!this.#asks.under) this.#disarm ??= this.#parts.clock.after(L.drawGatherMs, this.#due)
  }

  /** Now and then, while anything goes on. */
  look(nowMs: number): void {
    const { asks, replica } = this.#parts
    this.#changes.look(nowMs)
    if (this.#asks.lost(asks, nowMs)) this.#asks.send(asks, nowMs)
    if (replica.leads) this.#lead(nowMs)
    else if (!this.#asks.under) this.#asks.send(asks, nowMs)
  }

  /** Somebody waits for what is left under a key, or for a change of it. */
  get waiting(): boolean {
    return this.#asks.peeking || this.#changes.waiting
  }

  /** Throws ProtocolError where there is no such quota, or it has no keys. */
  top({ name, limit }: TopQuery, nowMs: number): Top {
    const view = this.#parts.replica.state.quota(name)
    if (view === null) throw new ProtocolError('QUOTA_NOT_FOUND', `there is no quota ${name}`)
    if (!view.spec.perKey) throw new ProtocolError('INVALID_ARGUMENT', `${name} has no keys`)
    return mergeSummaries(this.#exchange.summaries(nowMs), name, limit)
  }

  async close(nowMs: number): Promise<void> {
    this.#unhear()
    this.#disarm?.()
    this.#exchange.close(nowMs)
    await this.#keeper.close(nowMs)
  }

  /** Those who waited for another leader, when this member has become it. */
  #lead(nowMs: number): void {
    const seq = this.#asks.fetchAll(this.#parts.asks, nowMs)
    if (seq !== 0) this.#parts.shared(seq)
  }

  readonly #due = (): void => {
    this.#disarm = null
    this.look(this.#parts.clock.monotonicMs())
  }

  #told(from: PeerId, message: Uint8Array): void {
    // It comes again. What is on disk is older, and must not be read over it.
    if (!this.#keeper.loaded) return
    const nowMs = this.#parts.clock.monotonicMs()
    const heard = this.#decoded(from, message)
    if (heard === null) return
    switch (heard.kind) {
      case KEY_MESSAGE.request:
        // Who answers has buckets to tell of.
        this.#exchange.start(nowMs)
        this.#asks.asked(from, heard, nowMs)
        break
      case KEY_MESSAGE.response: {
        const seq = this.#asks.answered(from, heard, nowMs)
        if (seq === 0) break
        this.#parts.shared(seq)
        this.#asks.send(this.#parts.asks, nowMs)
        break
      }
      case KEY_MESSAGE.topKeys:
        this.#exchange.heardTalk(from, heard, nowMs)
        break
      case KEY_MESSAGE.change:
        this.#exchange.start(nowMs)
        this.#changes.asked(from, heard, nowMs)
        break
      case KEY_MESSAGE.changed:
        this.#changes.answered(from, heard)
        break
      case KEY_MESSAGE.listed:
        break
      default:
        this.#exchange.heardOfCopies(from, heard, nowMs)
    }
  }

  /** Null, with a word in the log: what another member sends must not end this one. */
  #decoded(from: PeerId, message: Uint8Array): KeyMessage | null {
    try {
      return decodeKeyMessage(message)
    } catch (error) {
      if (!(error instanceof ProtocolError)) throw error
      this.#parts.telemetry.log('warn', 'message about keys not understood', { from, error: error.message })
      return null
    }
  }
}
