/**
 * Serves requests from the tokens that this member holds, for both shared and per-key quotas. It must never hand out a
 * token twice, or one whose allotment has expired.
 */
import { OK, share, type TakenHow } from '@leasehold/protocol'
import { QUOTA_LIMITS as L } from '../limits.js'
import type { Answers } from '../replies.js'
import type { Rules } from '../validation.js'
import type { Account } from './account.js'
import { ClientTabs } from './client-allotments.js'
import type { Ask, Asks, Need } from './pending-requests.js'
import type { TokenBalance } from './token-balance.js'

const UNAVAILABLE = 'cannot check the quota: the leader is unavailable; nothing was taken'

/** When a queued client should retry and poll; see DrawnFields. */
export interface QueueAdvice {
  readonly retryAfterMs: number
  readonly pollMs: number
}

export class Dispenser {
  readonly tabs = new ClientTabs()
  readonly #replies: Answers
  readonly #validator: Rules
  /** Number of takes admitted over the limit by shadow quotas. */
  shadowed = 0
  /** Number of takes admitted unchecked because the leader was unavailable. */
  unavailable = 0

  constructor(answers: Answers, rules: Rules) {
    this.#replies = answers
    this.#validator = rules
  }

  /** Whether no earlier request is waiting for any of the same accounts. */
  mayServe({ needs }: Ask): boolean {
    for (const { account } of needs) if (account.waiting > 0) return false
    return true
  }

  /** Serves the request from free tokens, at most `max` per account. Returns false if there are not enough. */
  serve(ask: Ask, nowMs: number, most = Number.MAX_SAFE_INTEGER): boolean {
    const { needs, session } = ask
    for (const { account, least } of needs) if (Math.min(most, account.freeAt(nowMs)) < least) return false
    const [{ account, tokens: wanted }] = needs as readonly [Need, ...Need[]]
    const taken = Math.min(wanted, account.free, most)
    if (session !== null) {
      this.answerClient(ask, taken, nowMs)
      return true
    }
    for (const need of needs) need.account.spend(Math.min(need.tokens, need.account.free, most), nowMs)
    const how = needs.every((need) => need.account.how === 'exact') ? 'exact' : 'key'
    const { view, remaining } = account
    // A leader on an older version does not send the time until a bucket is full.
    const resetMs = account.fullInMs?.(nowMs) || undefined
    this.#replies.admitted(ask.to, ask.id, ask.attempt, view, taken, remaining, how, account.nextMs?.(nowMs), resetMs)
    return true
  }

  /** The earliest time at which the request may succeed, assuming no other takes. A past time means now. */
  untilMs({ needs }: Ask): number {
    let untilMs = 0
    for (const { account, least } of needs)
      if (account.free < least) untilMs = Math.max(untilMs, account.untilMs(least))
    return untilMs
  }

  /** Replies that there are not enough tokens, and when to retry. Shadow quotas admit the take anyway. */
  deny(ask: Ask, nowMs: number): void {
    const [{ account, tokens }] = ask.needs as readonly [Need, ...Need[]]
    if (ask.session !== null) this.answerClient(ask, 0, nowMs)
    else if (ask.needs.every((need) => need.account.view.spec.shadow)) {
      this.#replies.admitted(ask.to, ask.id, ask.attempt, account.view, tokens, 0, this.#shadow())
    } else {
      const retryAfterMs = this.#retryAtMs(ask, nowMs) - nowMs
      const lacking = emptiest(ask.needs)
      const { view, remaining } = lacking
      const resetMs = lacking.fullInMs?.(nowMs)
      this.#replies.exceed(ask.to, ask.id, ask.attempt, view, retryAfterMs, remaining, resetMs)
    }
  }

  /** Replies when the leader is unavailable: NO_QUORUM, unless every quota of a take fails open. */
  withoutLeader(ask: Ask): void {
    const [{ account, tokens }] = ask.needs as readonly [Need, ...Need[]]
    const allows = ({ account: { view } }: Need) => view.spec.shadow || view.spec.whenUnavailable === 'allow'
    if (ask.session === null && ask.needs.every(allows)) {
      this.unavailable++
      const { view, remaining } = account
      this.#replies.admitted(ask.to, ask.id, ask.attempt, view, tokens, remaining, 'unavailable')
    } else this.#replies.refuse(ask.to, ask.id, ask.attempt, 'NO_QUORUM', UNAVAILABLE)
  }

  #shadow(): TakenHow {
    this.shadowed++
    return 'shadow'
  }

  /** Grants `tokens` more to a client, and replies with the state of its allotment. */
  answerClient(ask: Ask, tokens: number, nowMs: number, queued?: QueueAdvice): void {
    const { to, id, attempt, session } = ask
    const account = ask.needs[0]!.account as Account
    const { spec } = account.view
    account.answered.add(session!)
    const leftMs = Math.max(0, Math.floor(account.endMs - nowMs))
    const tab = this.tabs.find(session!, account) ?? (tokens > 0 ? this.tabs.open(session!, account) : null)
    if (tab === null && tokens > 0) {
      this.#replies.refuse(to, id, attempt, 'LIMIT_REACHED', 'too many client allotments are open; nothing was taken')
      return
    }
    if (tokens > 0) account.passOn(tab!, tokens, nowMs)
    // A partial grant does not mean that the quota is exhausted, if the cluster still has tokens.
    const left = tokens > 0 && account.available > 0
    const emptyMs = left ? 0 : account.exhaustedUntilMs
    const untilMs = tokens > 0 || ask.needs[0]!.tokens === 0 ? emptyMs : this.#retryAtMs(ask, nowMs)
    const retryAfterMs = queued?.retryAfterMs ?? Math.max(0, Math.ceil(untilMs - nowMs))
    const most = this.#validator.mostOf(account.view)
    const fields = [tab?.number ?? 0, tab?.granted ?? 0, tab === null ? 0 : leftMs, retryAfterMs, most]
    const { stock } = ask.needs[0]!
    const advice = [
      account.spare,
      queued?.pollMs ?? 0,
      stock === undefined ? 0 : this.stockOf(account, session!, stock, nowMs),
    ]
    this.#replies.reply(to, id, attempt, OK, [...fields, spec.shadow, spec.whenUnavailable, ...advice])
  }

  /** Tokens that a client holds and has not reported as spent or returned. */
  heldBy(account: Account, session: object): number {
    const tab = this.tabs.find(session, account)
    return tab === null ? 0 : tab.granted - tab.spent - tab.returned
  }

  /** How many tokens a client may keep in stock. None while a queued take lacks tokens. */
  stockOf(account: Account, session: object, { tokens, cost }: NonNullable<Need['stock']>, nowMs: number): number {
    const most = Math.min(tokens, this.#validator.stockMax(account, this.heldBy(account, session)))
    return most < cost || account.isContended(nowMs) ? 0 : most
  }

  /**
   * Replies to the requests in `batch`, whose draw or per-key request has completed. Each first gets its max-min fair
   * share. What remains goes in order to those it can satisfy, and the others are denied.
   */
  shareOut(asks: Asks, heard: readonly Ask[], nowMs: number): void {
    const asked = this.#orderFairly(heard)
    const answered = new Set<Ask>()
    const byAccount = new Map<TokenBalance, Ask[]>()
    for (const ask of asked) {
      if (ask.needs.length > 1) continue
      const { account } = ask.needs[0]!
      const list = byAccount.get(account)
      if (list === undefined) byAccount.set(account, [ask])
      else list.push(ask)
    }
    for (const [account, group] of byAccount) {
      const wants = group.map(({ needs }) => needs[0]!.tokens)
      const fair = share(
        account.freeAt(nowMs),
        wants,
        wants.map(() => 1),
      )
      for (const [at, ask] of group.entries()) if (fair[at]! > 0 && this.serve(ask, nowMs, fair[at]!)) answered.add(ask)
    }
    for (const ask of asked) {
      if (answered.has(ask)) continue
      const served = this.serve(ask, nowMs)
      // A request that also awaits another response is not denied until that has arrived.
      if (!served && ask.owed !== 0) continue
      if (!served) this.deny(ask, nowMs)
      answered.add(ask)
    }
    this.#serveNewcomers(asks.all, answered, nowMs)
    asks.settle((ask) => answered.has(ask))
  }

  /** Orders client draws by least recent grant. Clients retry in the same order each time, so some would starve. */
  #orderFairly(asked: readonly Ask[]): readonly Ask[] {
    const passedMs = ({ session, needs }: Ask) => this.tabs.passedMs(session!, needs[0]!.account.name)
    const clients = asked.filter(({ session }) => session !== null).sort((a, b) => passedMs(a) - passedMs(b))
    let at = 0
    return asked.map((ask) => (ask.session === null ? ask : clients[at++]!))
  }

  /** Serves takes that arrived after the batch was sent, if tokens remain and no earlier request waits for them. */
  #serveNewcomers(asks: readonly Ask[], answered: Set<Ask>, nowMs: number): void {
    const waitedFor = new Set<TokenBalance>()
    for (const ask of asks) {
      if (answered.has(ask)) continue
      const fresh = ask.session === null && ask.seq === 0 && ask.keySeq === 0
      const first = fresh && !ask.needs.some(({ account }) => waitedFor.has(account))
      if (first && this.serve(ask, nowMs)) answered.add(ask)
      else for (const { account } of ask.needs) waitedFor.add(account)
    }
  }

  #retryAtMs(ask: Ask, nowMs: number): number {
    return Math.max(this.untilMs(ask), nowMs + L.cycleMsMin)
  }
}

/** Among the accounts that lack tokens, the one that will have them last. */
function emptiest(needs: readonly Need[]): TokenBalance {
  let [{ account: found }] = needs as readonly [Need, ...Need[]]
  let latestMs = Number.NEGATIVE_INFINITY
  for (const { account, least } of needs) {
    const untilMs = account.free < least ? account.untilMs(least) : Number.NEGATIVE_INFINITY
    if (untilMs <= latestMs) continue
    latestMs = untilMs
    found = account
  }
  return found
}
