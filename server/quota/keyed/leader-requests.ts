/**
 * Both ends of the exchange by which a follower gets per-key tokens from the leader. The follower batches all waiting
 * takes and peeks into one request, and has one request in flight at a time. It resends an unanswered request
 * unchanged, and the leader repeats its cached response, so a slow leader never charges a key twice. The tokens in a
 * response are lost only if the leader changes before it arrives.
 */
import { LIMITS, type PeerId, type QuotaView, type TakeItem, utf8Bytes } from '@leasehold/protocol'
import type { Random } from '../../ports/index.js'
import type { Replica } from '../../replica/index.js'
import { QUOTA_LIMITS as L } from '../limits.js'
import { type Asks, OWED } from '../shared/pending-requests.js'
import { KeyAccount } from './key-account.js'
import type { KeyAccounts } from './key-accounts.js'
import { encodeKeyMessage, KEY_MESSAGE, type KeyAskMessage, type KeyShareMessage, type NamedAsk } from './messages.js'
import type { KeyAsk, KeyShare } from './store/bucket-store.js'

/** A read of a key's bucket that takes nothing. */
export interface Peek {
  readonly item: TakeItem
  readonly sinceMs: number
  readonly told: (left: KeyShare | null) => void
}

/** The request in flight. The response has one result per account, followed by one per peek. */
interface Sent {
  readonly seq: number
  readonly to: PeerId
  readonly message: Uint8Array
  sentMs: number
  readonly accounts: readonly KeyAccount[]
  readonly peeks: Peek[]
}

/** The leader's last response to a follower. */
interface Answered {
  readonly seq: number
  readonly message: Uint8Array
}

/** Upper bound of the random initial sequence number. */
const SEQ_BEGINS_MAX = 2 ** 40
const unheard = (): void => {}
const NOTHING: KeyShare = { granted: 0, retryAfterMs: L.keyPauseMs, remaining: 0, fullMs: 0, limit: 0 }

/** A request for no tokens, whose result reports when the item's cost will be available. */
export const peekOf = ({ quota, key, cost, plan }: TakeItem): NamedAsk => ({
  quota,
  key: key!,
  least: cost,
  wanted: 0,
  back: 0,
  ...(plan !== undefined && { plan }),
})

export class KeyAsks {
  readonly #replica: Replica
  readonly #accounts: KeyAccounts
  /** Starts at a random value, so that the leader does not mistake a request for one sent before a restart. */
  #seq: number
  #inFlight: Sent | null = null
  readonly #lastResponses = new Map<PeerId, Answered>()
  /** Peeks that have not been sent yet. */
  #peeks: Peek[] = []

  constructor(replica: Replica, keyed: KeyAccounts, random: Random) {
    this.#seq = Math.floor(random.next() * SEQ_BEGINS_MAX)
    this.#replica = replica
    this.#accounts = keyed
  }

  get peeking(): boolean {
    return this.#peeks.length > 0 || (this.#inFlight?.peeks.length ?? 0) > 0
  }

  /** Queues a peek for the next request. */
  peek(peek: Peek): void {
    this.#peeks.push(peek)
  }

  get under(): boolean {
    return this.#inFlight !== null
  }

  /** On the leader, moves tokens from the key's bucket into its account. */
  fetch(account: KeyAccount, least: number, wanted: number, nowMs: number): void {
    const { back, of, key, plan } = account
    account.back = 0
    const ask = { least, wanted, back, plan }
    account.took(this.#share(of.view, key, ask, nowMs), 0, nowMs)
  }

  /** On the leader, fetches tokens for all unsent takes. Returns the batch's sequence number, or 0 if none. */
  fetchAll(asks: Asks, nowMs: number): number {
    const seq = this.#seq + 1
    const wishes = new Map<KeyAccount, Wish>()
    gather(asks, seq, wishes, () => true)
    if (wishes.size === 0) return 0
    this.#seq = seq
    for (const [account, { least, wanted }] of wishes) {
      const lacking = wanted - account.freeAt(nowMs)
      if (lacking > 0) this.fetch(account, Math.min(least, lacking), lacking, nowMs)
    }
    return seq
  }

  /** Sends the unsent takes, returns and peeks, unless a request is in flight. Sets `keySeq` on those takes. */
  send(asks: Asks, nowMs: number): void {
    const to = this.#replica.leaderPeer
    if (this.#inFlight !== null || to === null || this.#replica.leads) return
    const seq = this.#seq + 1
    const wishes = new Map<KeyAccount, Wish>()
    let bytes = 0
    const fits = (account: KeyAccount) => {
      if (wishes.has(account)) return true
      bytes += utf8Bytes(account.key) + utf8Bytes(account.name)
      return wishes.size < L.keyAsksMax && bytes <= L.keyBytesMax
    }
    gather(asks, seq, wishes, fits)
    for (const account of this.#accounts.returning) if (fits(account)) wishes.set(account, wishes.get(account) ?? NO_WISH)
    const peeks = this.#peeks.splice(0, Math.max(0, L.keyAsksMax - wishes.size))
    if (wishes.size + peeks.length === 0) return
    const named = [...wishes].map(([account, { least, wanted }]): NamedAsk => {
      const { name: quota, key, back, plan } = account
      const lacking = Math.max(0, wanted - account.freeAt(nowMs))
      account.back = 0
      this.#accounts.returning.delete(account)
      return { quota, key, least: Math.min(least, lacking), wanted: lacking, back, ...(plan !== undefined && { plan }) }
    })
    for (const { item } of peeks) named.push(peekOf(item))
    this.#seq = seq
    const message = encodeKeyMessage({ kind: KEY_MESSAGE.request, seq, asks: named })
    this.#inFlight = { seq, to, message, sentMs: nowMs, accounts: [...wishes.keys()], peeks }
    // A failed send is treated like a lost message, and resent later.
    this.#replica.sendToPeer(to, message)
  }

  /** Serves a follower's request. Ignores it unless this member is the leader. */
  asked(from: PeerId, { seq, asks }: KeyAskMessage, nowMs: number): void {
    if (!this.#replica.leads) return
    const before = this.#lastResponses.get(from)
    if (before?.seq === seq) {
      this.#replica.sendToPeer(from, before.message)
      return
    }
    const shares = asks.map((ask) => {
      const view = this.#replica.state.quota(ask.quota)
      return view?.spec.perKey === true ? this.#share(view, ask.key, ask, nowMs) : NOTHING
    })
    const message = encodeKeyMessage({ kind: KEY_MESSAGE.response, seq, shares })
    this.#lastResponses.delete(from)
    this.#lastResponses.set(from, { seq, message })
    if (this.#lastResponses.size > LIMITS.peersMax) this.#lastResponses.delete(this.#lastResponses.keys().next().value!)
    this.#replica.sendToPeer(from, message)
  }

  /** Applies the leader's response. Returns its sequence number, or 0 if it does not match the request in flight. */
  answered(from: PeerId, { seq, shares }: KeyShareMessage, nowMs: number): number {
    const sent = this.#inFlight
    if (
      sent === null ||
      sent.seq !== seq ||
      sent.to !== from ||
      shares.length !== sent.accounts.length + sent.peeks.length
    ) {
      return 0
    }
    this.#inFlight = null
    for (const [at, account] of sent.accounts.entries()) account.took(shares[at]!, account.of.pauseMs, nowMs)
    for (const [at, { told }] of sent.peeks.entries()) told(shares[sent.accounts.length + at]!)
    return seq
  }

  /**
   * Times out peeks, and resends the request in flight if its response is overdue. If the leader has changed, abandons
   * the request, marks its takes as unsent and returns true.
   */
  lost(asks: Asks, nowMs: number): boolean {
    this.#expirePeeks(nowMs)
    const sent = this.#inFlight
    if (sent === null) return false
    if (this.#replica.leaderPeer === sent.to) {
      if (nowMs - sent.sentMs < L.keyAgainMs) return false
      sent.sentMs = nowMs
      this.#replica.sendToPeer(sent.to, sent.message)
      return false
    }
    this.#inFlight = null
    this.#peeks.unshift(...sent.peeks)
    for (const ask of asks.all) if (ask.keySeq === sent.seq) ask.keySeq = 0
    return true
  }

  #expirePeeks(nowMs: number): void {
    const isLate = ({ sinceMs }: Peek) => nowMs - sinceMs >= L.unavailableMs
    const late = this.#peeks.filter(isLate)
    if (late.length > 0) this.#peeks = this.#peeks.filter((peek) => !isLate(peek))
    // A peek in flight stays in the list, because results are matched by position.
    for (const [at, peek] of this.#inFlight?.peeks.entries() ?? []) {
      if (peek.told === unheard || !isLate(peek)) continue
      this.#inFlight!.peeks[at] = { ...peek, told: unheard }
      late.push(peek)
    }
    for (const { told } of late) told(null)
  }

  #share(view: QuotaView, key: string, ask: KeyAsk, nowMs: number): KeyShare {
    return this.#accounts.buckets.ask(view, key, ask, nowMs)
  }
}

/** The combined demand of the waiting takes for one key. */
interface Wish {
  least: number
  wanted: number
}

const NO_WISH: Wish = Object.freeze({ least: 0, wanted: 0 })

/** Adds the unsent takes to `demands` in arrival order, and stops at the first one that does not fit. */
function gather(asks: Asks, seq: number, wishes: Map<KeyAccount, Wish>, fits: (account: KeyAccount) => boolean): void {
  for (const ask of asks.all) {
    if (ask.keySeq !== 0 || (ask.owed & OWED.keys) === 0) continue
    const needs = ask.needs.filter(({ account }) => account instanceof KeyAccount)
    if (!needs.every(({ account }) => fits(account as KeyAccount))) return
    for (const { account, tokens, least } of needs) {
      const wish = wishes.get(account as KeyAccount)
      if (wish === undefined) wishes.set(account as KeyAccount, { least, wanted: tokens })
      else {
        wish.least = Math.min(wish.least, least)
        wish.wanted = Math.min(LIMITS.tokenMax, wish.wanted + tokens)
      }
    }
    ask.keySeq = seq
  }
}
