/**
 * How requests for tokens under keys reach whoever leads: all that wait go in one message, one at a time; where this member leads they are answered
 * at once. A message without an answer is sent again as it is, and whoever leads answers it as before: however slow he is, nobody pays twice. Only with a
 * leader the tokens of an answer may be lost.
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

/** Somebody asks what is left, and takes nothing. */
export interface Peek {
  readonly item: TakeItem
  readonly sinceMs: number
  readonly told: (left: KeyShare | null) => void
}

/** An ask that was sent, and has no answer yet. */
interface Sent {
  readonly seq: number
  readonly to: PeerId
  readonly message: Uint8Array
  sentMs: number
  readonly accounts: readonly KeyAccount[]
  readonly peeks: Peek[]
}

/** The last answer to another member. */
interface Answered {
  readonly seq: number
  readonly message: Uint8Array
}

/** Of the first number. */
const SEQ_BEGINS_MAX = 2 ** 40
const unheard = (): void => {}
const NOTHING: KeyShare = { granted: 0, retryAfterMs: L.keyPauseMs, remaining: 0, fullMs: 0, limit: 0 }

/** Wants nothing: only to hear when there is as much as it would cost. */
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
  readonly #keyed: KeyAccounts
  /** Begins anywhere: whoever leads must not take an ask for one of this member's last run. */
  #seq: number
  #sent: Sent | null = null
  readonly #answered = new Map<PeerId, Answered>()
  /** Not asked yet. */
  #peeks: Peek[] = []

  constructor(replica: Replica, keyed: KeyAccounts, random: Random) {
    this.#seq = Math.floor(random.next() * SEQ_BEGINS_MAX)
    this.#replica = replica
    this.#keyed = keyed
  }

  get peeking(): boolean {
    return this.#peeks.length > 0 || (this.#sent?.peeks.length ?? 0) > 0
  }

  /** Its answer comes with the next ask; null where nobody gives one in time. */
  peek(peek: Peek): void {
    this.#peeks.push(peek)
  }

  get under(): boolean {
    return this.#sent !== null
  }

  /** Where this member leads: from its own buckets. */
  fetch(account: KeyAccount, least: number, wanted: number, nowMs: number): void {
    const { back, of, key, plan } = account
    account.back = 0
    const ask = { least, wanted, back, plan }
    account.took(this.#share(of.view, key, ask, nowMs), 0, nowMs)
  }

  /** The same for all who waited for another leader. Returns the number of their ask; 0: nobody does. */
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

  /** Sends what was not asked for yet. Requests keep the number of the ask that they are part of. */
  send(asks: Asks, nowMs: number): void {
    const to = this.#replica.leaderPeer
    if (this.#sent !== null || to === null || this.#replica.leads) return
    const seq = this.#seq + 1
    const wishes = new Map<KeyAccount, Wish>()
    let bytes = 0
    const fits = (account: KeyAccount) => {
      if (wishes.has(account)) return true
      bytes += utf8Bytes(account.key) + utf8Bytes(account.name)
      return wishes.size < L.keyAsksMax && bytes <= L.keyBytesMax
    }
    gather(asks, seq, wishes, fits)
    for (const account of this.#keyed.returning) if (fits(account)) wishes.set(account, wishes.get(account) ?? NO_WISH)
    const peeks = this.#peeks.splice(0, Math.max(0, L.keyAsksMax - wishes.size))
    if (wishes.size + peeks.length === 0) return
    const named = [...wishes].map(([account, { least, wanted }]): NamedAsk => {
      const { name: quota, key, back, plan } = account
      const lacking = Math.max(0, wanted - account.freeAt(nowMs))
      account.back = 0
      this.#keyed.returning.delete(account)
      return { quota, key, least: Math.min(least, lacking), wanted: lacking, back, ...(plan !== undefined && { plan }) }
    })
    for (const { item } of peeks) named.push(peekOf(item))
    this.#seq = seq
    const message = encodeKeyMessage({ kind: KEY_MESSAGE.request, seq, asks: named })
    this.#sent = { seq, to, message, sentMs: nowMs, accounts: [...wishes.keys()], peeks }
    // Where there is no link it is as good as lost.
    this.#replica.sendToPeer(to, message)
  }

  /** Of another member: it is answered if this one leads. */
  asked(from: PeerId, { seq, asks }: KeyAskMessage, nowMs: number): void {
    if (!this.#replica.leads) return
    const before = this.#answered.get(from)
    if (before?.seq === seq) {
      this.#replica.sendToPeer(from, before.message)
      return
    }
    const shares = asks.map((ask) => {
      const view = this.#replica.state.quota(ask.quota)
      return view?.spec.perKey === true ? this.#share(view, ask.key, ask, nowMs) : NOTHING
    })
    const message = encodeKeyMessage({ kind: KEY_MESSAGE.response, seq, shares })
    this.#answered.delete(from)
    this.#answered.set(from, { seq, message })
    if (this.#answered.size > LIMITS.peersMax) this.#answered.delete(this.#answered.keys().next().value!)
    this.#replica.sendToPeer(from, message)
  }

  /** The answer to an ask of this member; the ask's number, or 0 where nobody waits for it any more. */
  answered(from: PeerId, { seq, shares }: KeyShareMessage, nowMs: number): number {
    const sent = this.#sent
    if (
      sent === null ||
      sent.seq !== seq ||
      sent.to !== from ||
      shares.length !== sent.accounts.length + sent.peeks.length
    ) {
      return 0
    }
    this.#sent = null
    for (const [at, account] of sent.accounts.entries()) account.took(shares[at]!, account.of.pauseMs, nowMs)
    for (const [at, { told }] of sent.peeks.entries()) told(shares[sent.accounts.length + at]!)
    return seq
  }

  /** Sends an ask again that has no answer, or gives it up where its leader leads no more. True where there is something to ask another one. */
  lost(asks: Asks, nowMs: number): boolean {
    this.#late(nowMs)
    const sent = this.#sent
    if (sent === null) return false
    if (this.#replica.leaderPeer === sent.to) {
      if (nowMs - sent.sentMs < L.keyAgainMs) return false
      sent.sentMs = nowMs
      this.#replica.sendToPeer(sent.to, sent.message)
      return false
    }
    this.#sent = null
    this.#peeks.unshift(...sent.peeks)
    for (const ask of asks.all) if (ask.keySeq === sent.seq) ask.keySeq = 0
    return true
  }

  #late(nowMs: number): void {
    const isLate = ({ sinceMs }: Peek) => nowMs - sinceMs >= L.unavailableMs
    const late = this.#peeks.filter(isLate)
    if (late.length > 0) this.#peeks = this.#peeks.filter((peek) => !isLate(peek))
    // Those that were sent keep their places in the answer.
    for (const [at, peek] of this.#sent?.peeks.entries() ?? []) {
      if (peek.told === unheard || !isLate(peek)) continue
      this.#sent!.peeks[at] = { ...peek, told: unheard }
      late.push(peek)
    }
    for (const { told } of late) told(null)
  }

  #share(view: QuotaView, key: string, ask: KeyAsk, nowMs: number): KeyShare {
    return this.#keyed.buckets.ask(view, key, ask, nowMs)
  }
}

/** What is waited for under one key. */
interface Wish {
  least: number
  wanted: number
}

const NO_WISH: Wish = Object.freeze({ least: 0, wanted: 0 })

/** Of those who have not asked yet, in order, up to the first that does not fit. */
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
