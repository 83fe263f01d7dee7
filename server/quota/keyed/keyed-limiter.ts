/**
 * The entry point for per-key quotas. It decides takes locally on the leader, forwards them on a follower, and
 * dispatches the messages that members exchange about keys. See README.md in this folder for the design.
 */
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
  /** Maximum number of buckets, over all quotas. */
  readonly keysMax: number
  /** Where buckets are persisted, or null to keep them only in memory. */
  readonly files: KeyFiles | null
  /** The member's requests that wait for tokens. */
  readonly asks: Asks
  /** Called when the results of the batch with this sequence number are in the key accounts. */
  readonly shared: (seq: number) => void
}

export class KeyedLimiter {
  readonly #deps: KeyedLimiterDeps
  readonly #accounts: KeyAccounts
  readonly #requests: KeyAsks
  readonly #adjustments: KeyChanges
  readonly #sync: Exchange
  readonly #persistence: BucketPersistence
  readonly #unsubscribe: () => void
  #cancelSend: (() => void) | null = null

  constructor(parts: KeyedLimiterDeps) {
    const { replica, clock, random, telemetry, keysMax, files } = parts
    const buckets = new KeyBuckets(keysMax, random.bytes(SECRET_BYTES))
    this.#deps = parts
    this.#accounts = new KeyAccounts(replica, buckets, () => this.soon())
    this.#requests = new KeyAsks(replica, this.#accounts, random)
    this.#adjustments = new KeyChanges(replica, this.#accounts)
    this.#persistence = new BucketPersistence(files, replica, buckets, telemetry)
    this.#sync = new Exchange(replica, this.#accounts, this.#persistence, clock, telemetry)
    this.#unsubscribe = replica.onPeerMessage((from, message) => this.#handleMessage(from, message))
  }

  /** Loads the persisted buckets. Must be called before the first request. */
  async load(nowMs: number): Promise<void> {
    if (await this.#persistence.load(nowMs)) this.#sync.start(nowMs)
  }

  /** Counts a request for the top keys, whether or not it is admitted, and starts the periodic sync. */
  count(item: TakeItem, nowMs: number): void {
    this.#sync.start(nowMs)
    this.#accounts.count(item, nowMs)
  }

  /** The fast path: takes directly from the bucket. Returns null on a follower, or if the key's account is in use. */
  here(view: QuotaView, item: TakeItem, nowMs: number): KeyShare | null {
    if (!this.#deps.replica.leads || !this.#accounts.idle(item)) return null
    const { cost, plan } = item
    return this.#accounts.buckets.ask(view, item.key!, { least: cost, wanted: cost, back: 0, plan }, nowMs)
  }

  /** Reads a key's bucket on the leader. `done` receives null if the leader does not respond in time. */
  peek(view: QuotaView, item: TakeItem, nowMs: number, told: (left: KeyShare | null) => void): void {
    if (this.#deps.replica.leads) {
      told(this.#accounts.buckets.ask(view, item.key!, peekOf(item), nowMs))
      return
    }
    this.#requests.peek({ item, sinceMs: nowMs, told })
    this.soon()
  }

  /** Executes an adjustment on the leader, and invalidates this member's cached rejections of the key. */
  change(change: KeyChange, nowMs: number, told: (outcome: ChangeOutcome) => void): void {
    this.#sync.start(nowMs)
    this.#adjustments.change(change, nowMs, (outcome) => {
      this.#accounts.doubt(change.quota, change.key)
      told(outcome)
    })
    this.#adjustments.look(nowMs)
  }

  /** Returns the item's account, or null if there are too many accounts. */
  account(item: TakeItem, nowMs: number): KeyAccount | null {
    return this.#accounts.account(this.#deps.replica.state.quota(item.quota)!, item, nowMs)
  }

  /** On the leader, moves the tokens that a request needs into its key accounts. The request must be first in line. */
  fetch(ask: Ask, nowMs: number): void {
    if ((ask.owed & OWED.keys) === 0 || !this.#deps.replica.leads) return
    for (const { account, tokens, least } of ask.needs) {
      if (!(account instanceof KeyAccount) || account.freeAt(nowMs) >= tokens) continue
      this.#requests.fetch(account, Math.max(1, least - account.free), tokens - account.free, nowMs)
    }
    ask.owed &= ~OWED.keys
  }

  /** Schedules a request to the leader, after a short delay in which more takes can join the batch. */
  soon(): void {
    if (!this.#requests.under) this.#cancelSend ??= this.#deps.clock.after(L.drawGatherMs, this.#onSendTimer)
  }

  /** Sends, resends and times out requests to the leader. Called periodically while the member has quota activity. */
  look(nowMs: number): void {
    const { asks, replica } = this.#deps
    this.#adjustments.look(nowMs)
    if (this.#requests.lost(asks, nowMs)) this.#requests.send(asks, nowMs)
    if (replica.leads) this.#serveAsLeader(nowMs)
    else if (!this.#requests.under) this.#requests.send(asks, nowMs)
  }

  /** Whether a peek or an adjustment is waiting for the leader. */
  get waiting(): boolean {
    return this.#requests.peeking || this.#adjustments.waiting
  }

  /** The keys with the highest demand. Throws a ProtocolError unless `name` is a per-key quota. */
  top({ name, limit }: TopQuery, nowMs: number): Top {
    const view = this.#deps.replica.state.quota(name)
    if (view === null) throw new ProtocolError('QUOTA_NOT_FOUND', `there is no quota ${name}`)
    if (!view.spec.perKey) throw new ProtocolError('INVALID_ARGUMENT', `${name} has no keys`)
    return mergeSummaries(this.#sync.summaries(nowMs), name, limit)
  }

  async close(nowMs: number): Promise<void> {
    this.#unsubscribe()
    this.#cancelSend?.()
    this.#sync.close(nowMs)
    await this.#persistence.close(nowMs)
  }

  /** Serves the requests that were waiting for a leader when this member became it. */
  #serveAsLeader(nowMs: number): void {
    const seq = this.#requests.fetchAll(this.#deps.asks, nowMs)
    if (seq !== 0) this.#deps.shared(seq)
  }

  readonly #onSendTimer = (): void => {
    this.#cancelSend = null
    this.look(this.#deps.clock.monotonicMs())
  }

  #handleMessage(from: PeerId, message: Uint8Array): void {
    // The files are older, and loading them would overwrite this message's effect. The sender will retry.
    if (!this.#persistence.loaded) return
    const nowMs = this.#deps.clock.monotonicMs()
    const heard = this.#decode(from, message)
    if (heard === null) return
    switch (heard.kind) {
      case KEY_MESSAGE.request:
        // Serving the request changes buckets, which must then be replicated.
        this.#sync.start(nowMs)
        this.#requests.asked(from, heard, nowMs)
        break
      case KEY_MESSAGE.response: {
        const seq = this.#requests.answered(from, heard, nowMs)
        if (seq === 0) break
        this.#deps.shared(seq)
        this.#requests.send(this.#deps.asks, nowMs)
        break
      }
      case KEY_MESSAGE.topKeys:
        this.#sync.heardTalk(from, heard, nowMs)
        break
      case KEY_MESSAGE.change:
        this.#sync.start(nowMs)
        this.#adjustments.asked(from, heard, nowMs)
        break
      case KEY_MESSAGE.changed:
        this.#adjustments.answered(from, heard)
        break
      case KEY_MESSAGE.listed:
        break
      default:
        this.#sync.heardOfCopies(from, heard, nowMs)
    }
  }

  /** Logs a malformed message and returns null. Input from another member must never crash this one. */
  #decode(from: PeerId, message: Uint8Array): KeyMessage | null {
    try {
      return decodeKeyMessage(message)
    } catch (error) {
      if (!(error instanceof ProtocolError)) throw error
      this.#deps.telemetry.log('warn', 'ignored a malformed per-key quota message', { from, error: error.message })
      return null
    }
  }
}
