/**
 * Serves those who ask from what this member has: each whole request or, of one that takes what there is, a part. Must never hand out a
 * token twice, nor one of a tab whose time is over.
 */
import { OK, share, type TakenHow } from '@leasehold/protocol'
import { QUOTA_LIMITS as L } from '../limits.js'
import type { Answers } from '../replies.js'
import type { Rules } from '../validation.js'
import type { Account } from './account.js'
import { ClientTabs } from './client-allotments.js'
import type { Ask, Asks, Need } from './pending-requests.js'
import type { TokenBalance } from './token-balance.js'

const UNAVAILABLE = 'nobody can say now whether there are tokens; nothing was taken'

/** What a queued client is told: see DrawnFields. */
export interface QueueAdvice {
  readonly retryAfterMs: number
  readonly pollMs: number
}

export class Dispenser {
  readonly tabs = new ClientTabs()
  readonly #answers: Answers
  readonly #rules: Rules
  /** Admitted although there were no tokens, by right of their quota. */
  shadowed = 0
  unavailable = 0

  constructor(answers: Answers, rules: Rules) {
    this.#answers = answers
    this.#rules = rules
  }

  /** Nobody waits in front of it. */
  mayServe({ needs }: Ask): boolean {
    for (const { account } of needs) if (account.waiting > 0) return false
    return true
  }

  /** From what is here; false where that is not enough. */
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
    // A leader of a former version does not say.
    const resetMs = account.fullInMs?.(nowMs) || undefined
    this.#answers.admitted(ask.to, ask.id, ask.attempt, view, taken, remaining, how, account.nextMs?.(nowMs), resetMs)
    return true
  }

  /** When there may be enough for it, if nobody else takes any; in the past: now. */
  untilMs({ needs }: Ask): number {
    let untilMs = 0
    for (const { account, least } of needs)
      if (account.free < least) untilMs = Math.max(untilMs, account.untilMs(least))
    return untilMs
  }

  /** It has to come back. */
  deny(ask: Ask, nowMs: number): void {
    const [{ account, tokens }] = ask.needs as readonly [Need, ...Need[]]
    if (ask.session !== null) this.answerClient(ask, 0, nowMs)
    else if (ask.needs.every((need) => need.account.view.spec.shadow)) {
      this.#answers.admitted(ask.to, ask.id, ask.attempt, account.view, tokens, 0, this.#shadow())
    } else {
      const retryAfterMs = this.#hopeMs(ask, nowMs) - nowMs
      const lacking = emptiest(ask.needs)
      const { view, remaining } = lacking
      const resetMs = lacking.fullInMs?.(nowMs)
      this.#answers.exceed(ask.to, ask.id, ask.attempt, view, retryAfterMs, remaining, resetMs)
    }
  }

  withoutLeader(ask: Ask): void {
    const [{ account, tokens }] = ask.needs as readonly [Need, ...Need[]]
    const allows = ({ account: { view } }: Need) => view.spec.shadow || view.spec.whenUnavailable === 'allow'
    if (ask.session === null && ask.needs.every(allows)) {
      this.unavailable++
      const { view, remaining } = account
      this.#answers.admitted(ask.to, ask.id, ask.attempt, view, tokens, remaining, 'unavailable')
    } else this.#answers.refuse(ask.to, ask.id, ask.attempt, 'NO_QUORUM', UNAVAILABLE)
  }

  #shadow(): TakenHow {
    this.shadowed++
    return 'shadow'
  }

  /** What the client has from now on, after `tokens` more were passed on to it. */
  answerClient(ask: Ask, tokens: number, nowMs: number, queued?: QueueAdvice): void {
    const { to, id, attempt, session } = ask
    const account = ask.needs[0]!.account as Account
    const { spec } = account.view
    account.answered.add(session!)
    const leftMs = Math.max(0, Math.floor(account.endMs - nowMs))
    const tab = this.tabs.find(session!, account) ?? (tokens > 0 ? this.tabs.open(session!, account) : null)
    if (tab === null && tokens > 0) {
      this.#answers.refuse(to, id, attempt, 'LIMIT_REACHED', 'too many tabs are open; nothing was taken')
      return
    }
    if (tokens > 0) account.passOn(tab!, tokens, nowMs)
    // Who got fewer than he would keep in advance is not out of them: more is there when he asks.
    const left = tokens > 0 && account.available > 0
    const emptyMs = left ? 0 : account.exhaustedUntilMs
    const untilMs = tokens > 0 || ask.needs[0]!.tokens === 0 ? emptyMs : this.#hopeMs(ask, nowMs)
    const retryAfterMs = queued?.retryAfterMs ?? Math.max(0, Math.ceil(untilMs - nowMs))
    const most = this.#rules.mostOf(account.view)
    const fields = [tab?.number ?? 0, tab?.granted ?? 0, tab === null ? 0 : leftMs, retryAfterMs, most]
    const { stock } = ask.needs[0]!
    const advice = [
      account.spare,
      queued?.pollMs ?? 0,
      stock === undefined ? 0 : this.stockOf(account, session!, stock, nowMs),
    ]
    this.#answers.reply(to, id, attempt, OK, [...fields, spec.shadow, spec.whenUnavailable, ...advice])
  }

  /** Tokens that a client holds and has not reported as spent or returned. */
  heldBy(account: Account, session: object): number {
    const tab = this.tabs.find(session, account)
    return tab === null ? 0 : tab.granted - tab.spent - tab.returned
  }

  /** How many tokens a client may keep in stock. None while a queued take lacks tokens. */
  stockOf(account: Account, session: object, { tokens, cost }: NonNullable<Need['stock']>, nowMs: number): number {
    const most = Math.min(tokens, this.#rules.stockMax(account, this.heldBy(account, session)))
    return most < cost || account.isContended(nowMs) ? 0 : most
  }

  /** Of those who have heard now: each as much as is fair, then in order whoever can be served with what is left; the others hear when to come back. */
  shareOut(asks: Asks, heard: readonly Ask[], nowMs: number): void {
    const asked = this.#inTurn(heard)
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
      // Who waits for something else yet is not denied before he has heard of that, too.
      if (!served && ask.owed !== 0) continue
      if (!served) this.deny(ask, nowMs)
      answered.add(ask)
    }
    this.#serveLater(asks.all, answered, nowMs)
    asks.settle((ask) => answered.has(ask))
  }

  /** Clients that wait come back together, in the same order each time: whoever got tokens last goes behind the others. */
  #inTurn(asked: readonly Ask[]): readonly Ask[] {
    const passedMs = ({ session, needs }: Ask) => this.tabs.passedMs(session!, needs[0]!.account.name)
    const clients = asked.filter(({ session }) => session !== null).sort((a, b) => passedMs(a) - passedMs(b))
    let at = 0
    return asked.map((ask) => (ask.session === null ? ask : clients[at++]!))
  }

  /** Who came meanwhile, to be decided here, needs no draw of his own where enough is left, and nobody in front of him waits for it. */
  #serveLater(asks: readonly Ask[], answered: Set<Ask>, nowMs: number): void {
    const waitedFor = new Set<TokenBalance>()
    for (const ask of asks) {
      if (answered.has(ask)) continue
      const fresh = ask.session === null && ask.seq === 0 && ask.keySeq === 0
      const first = fresh && !ask.needs.some(({ account }) => waitedFor.has(account))
      if (first && this.serve(ask, nowMs)) answered.add(ask)
      else for (const { account } of ask.needs) waitedFor.add(account)
    }
  }

  #hopeMs(ask: Ask, nowMs: number): number {
    return Math.max(this.untilMs(ask), nowMs + L.cycleMsMin)
  }
}

/** Of those that lack tokens, the one that will be the last to have them. */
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
