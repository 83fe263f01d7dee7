/**
 * Serves requests from the tokens that this member holds, for both shared and per-key quotas. It must never hand out a
 * token twice, or one whose allotment has expired.
 */
import { DRAWN, OK, type QuotaView, share } from '@leasehold/protocol'
import { markDenied } from './activity/denied-item.js'
import { QUOTA_LIMITS as L } from './limits.js'
import type { Need, PendingTokenRequests, TokenRequest } from './pending-requests.js'
import type { RateStates } from './rate-states.js'
import { LEADER_UNAVAILABLE, type QuotaReplies, type RateReport, reportOf, TOO_MANY_ALLOTMENTS } from './replies.js'
import type { Account } from './shared/account.js'
import { ClientAllotments } from './shared/client-allotments.js'
import type { TokenBalance } from './shared/token-balance.js'
import type { QuotaValidator } from './validation.js'

/** When a queued client should retry and poll; see DRAWN. */
interface QueueAdvice {
  readonly retryAfterMs: number
  readonly pollMs: number
}

/** The rates of an account whose limit has several. `isCurrent` is false if the leader has not responded. */
type RatesOf = (account: TokenBalance, isCurrent: boolean) => RateStates

export class Dispenser {
  readonly allotments = new ClientAllotments()
  readonly #replies: QuotaReplies
  readonly #validator: QuotaValidator
  readonly #ratesOf: RatesOf
  /** Number of takes admitted over the limit by shadow quotas. */
  shadowAdmissions = 0
  /** Number of takes admitted unchecked because the leader was unavailable. */
  unavailableAdmissions = 0

  constructor(replies: QuotaReplies, validator: QuotaValidator, ratesOf: RatesOf) {
    this.#ratesOf = ratesOf
    this.#replies = replies
    this.#validator = validator
  }

  /** Undefined if the account's limit has one rate. */
  report(account: TokenBalance, needed: number, isCurrent = true): RateReport | undefined {
    return account.view.spec.bandwidths.length === 1 ? undefined : reportOf(this.#ratesOf(account, isCurrent), needed)
  }

  /** Whether no earlier request is waiting for any of the same accounts. */
  isFirstInLine({ needs }: TokenRequest): boolean {
    for (const { account } of needs) if (account.waiting > 0) return false
    return true
  }

  /** Serves the request from free tokens, at most `max` per account. Returns false if there are not enough. */
  serve(request: TokenRequest, nowMs: number, max = Number.MAX_SAFE_INTEGER): boolean {
    const { needs, session } = request
    for (const { account, least } of needs) if (Math.min(max, account.freeAt(nowMs)) < least) return false
    const [{ account, tokens: wanted }] = needs as readonly [Need, ...Need[]]
    const taken = Math.min(wanted, account.free, max)
    if (session !== null) {
      this.replyToClient(request, taken, nowMs)
      return true
    }
    for (const need of needs) need.account.spend(Math.min(need.tokens, need.account.free, max), nowMs)
    const how = needs.every((need) => need.account.how === 'exact') ? 'exact' : 'key'
    const { view, remaining } = account
    // A leader on an older version does not send the time until a bucket is full.
    const resetMs = account.fullInMs?.(nowMs) || undefined
    this.#replies.admitted(
      request.target,
      view,
      taken,
      remaining,
      how,
      this.report(account, 0),
      account.nextMs?.(nowMs),
      resetMs,
    )
    return true
  }

  /** The earliest time at which the request may succeed, assuming no other takes. A past time means now. */
  availableAtMs({ needs }: TokenRequest): number {
    let untilMs = 0
    for (const { account, least } of needs)
      if (account.free < least) untilMs = Math.max(untilMs, account.availableAtMs(least))
    return untilMs
  }

  /** Replies that there are not enough tokens, and when to retry. Shadow quotas admit the take anyway. */
  deny(request: TokenRequest, nowMs: number): void {
    const [{ account, tokens, least }] = request.needs as readonly [Need, ...Need[]]
    const { items } = request
    if (items.length > 1) markDenied(items, this.#validator.itemOf(items, bottleneck(request.needs).account))
    if (request.session !== null) this.replyToClient(request, 0, nowMs)
    else if (request.needs.every((need) => need.account.view.spec.shadow)) {
      this.shadowAdmissions++
      this.#replies.admitted(request.target, account.view, tokens, 0, 'shadow', this.report(account, least))
    } else {
      const retryAfterMs = this.#retryAtMs(request, nowMs) - nowMs
      const { account: lacking, least: needed } = bottleneck(request.needs)
      const { view, remaining } = lacking
      const resetMs = lacking.fullInMs?.(nowMs)
      this.#replies.exceeded(request.target, view, retryAfterMs, remaining, this.report(lacking, needed), resetMs)
    }
  }

  /** Replies when the leader is unavailable: NO_QUORUM, unless every quota of a take fails open. */
  replyUnavailable(request: TokenRequest): void {
    const [{ account, tokens }] = request.needs as readonly [Need, ...Need[]]
    if (request.session === null && request.needs.every((need) => failsOpen(need.account.view))) {
      this.unavailableAdmissions++
      const { view, remaining } = account
      this.#replies.admitted(request.target, view, tokens, remaining, 'unavailable', this.report(account, 0, false))
    } else this.#replies.reject(request.target, LEADER_UNAVAILABLE)
  }

  /** Grants `tokens` more to a client, and replies with the state of its allotment. */
  replyToClient(request: TokenRequest, tokens: number, nowMs: number, queued?: QueueAdvice): void {
    const { target, session } = request
    const account = request.needs[0]!.account as Account
    const { spec } = account.view
    account.repliedSessions.add(session!)
    const leftMs = Math.max(0, Math.floor(account.endMs - nowMs))
    const allotment =
      this.allotments.find(session!, account) ?? (tokens > 0 ? this.allotments.open(session!, account) : null)
    if (allotment === null && tokens > 0) {
      this.#replies.reject(target, TOO_MANY_ALLOTMENTS)
      return
    }
    if (tokens > 0) account.grant(allotment!, tokens, nowMs)
    // A partial grant does not mean that the quota is exhausted, if the cluster still has tokens.
    const hasMore = tokens > 0 && account.available > 0
    const emptyMs = hasMore ? 0 : account.exhaustedUntilMs
    const untilMs = tokens > 0 || request.needs[0]!.tokens === 0 ? emptyMs : this.#retryAtMs(request, nowMs)
    const retryAfterMs = queued?.retryAfterMs ?? Math.max(0, Math.ceil(untilMs - nowMs))
    const { stock } = request.needs[0]!
    const fields = DRAWN.encode({
      allotmentId: allotment?.id ?? 0,
      granted: allotment?.granted ?? 0,
      validMs: allotment === null ? 0 : leftMs,
      retryAfterMs,
      limit: this.#validator.maxCost(account.view),
      shadow: spec.shadow,
      whenUnavailable: spec.whenUnavailable,
      ahead: account.spare,
      pollMs: queued?.pollMs ?? 0,
      stock: stock === undefined ? 0 : this.allowedStock(account, session!, stock, nowMs),
    })
    this.#replies.send(target, OK, fields)
  }

  /** Replies to a draw during a pause. Older clients see tokens that have expired, and a quota that is exhausted. */
  replyPaused({ target, session, needs }: TokenRequest, pausedMs: number): void {
    const account = needs[0]!.account as Account
    const { view } = account
    const { id = 0, granted = 0 } = this.allotments.find(session!, account) ?? {}
    const spec = { limit: this.#validator.maxCost(view), shadow: false, whenUnavailable: view.spec.whenUnavailable }
    const pause = { validMs: 0, retryAfterMs: pausedMs, pollMs: Math.min(pausedMs, L.pauseNoticeMs), pausedMs }
    this.#replies.send(target, OK, DRAWN.encode({ allotmentId: id, granted, ...spec, ahead: 0, stock: 0, ...pause }))
  }

  /** Tokens that a client holds and has not reported as spent or returned. */
  heldBy(account: Account, session: object): number {
    const allotment = this.allotments.find(session, account)
    return allotment === null ? 0 : allotment.granted - allotment.spent - allotment.returned
  }

  /** How many tokens a client may keep in stock. None while a queued take lacks tokens. */
  allowedStock(account: Account, session: object, { tokens, cost }: NonNullable<Need['stock']>, nowMs: number): number {
    const max = Math.min(tokens, this.#validator.stockMax(account, this.heldBy(account, session)))
    return max < cost || account.isContended(nowMs) ? 0 : max
  }

  /**
   * Replies to the requests in `batch`, whose draw or per-key request has completed. Each first gets its max-min fair
   * share. What remains goes in order to those it can satisfy, and the others are denied.
   */
  distribute(pending: PendingTokenRequests, batch: readonly TokenRequest[], nowMs: number): void {
    const requests = this.#orderFairly(batch)
    const answered = new Set<TokenRequest>()
    const byAccount = new Map<TokenBalance, TokenRequest[]>()
    for (const request of requests) {
      if (request.needs.length > 1) continue
      const { account } = request.needs[0]!
      const list = byAccount.get(account)
      if (list === undefined) byAccount.set(account, [request])
      else list.push(request)
    }
    for (const [account, group] of byAccount) {
      const wants = group.map(({ needs }) => needs[0]!.tokens)
      const fair = shareEqually(account.freeAt(nowMs), wants)
      for (const [at, request] of group.entries())
        if (fair[at]! > 0 && this.serve(request, nowMs, fair[at]!)) answered.add(request)
    }
    for (const request of requests) {
      if (answered.has(request)) continue
      const served = this.serve(request, nowMs)
      // A request that also awaits another response is not denied until that has arrived.
      if (!served && request.awaiting !== 0) continue
      if (!served) this.deny(request, nowMs)
      answered.add(request)
    }
    this.#serveNewcomers(pending.all, answered, nowMs)
    pending.removeIf((request) => answered.has(request))
  }

  /** Orders client draws by least recent grant. Clients retry in the same order each time, so some would starve. */
  #orderFairly(requests: readonly TokenRequest[]): readonly TokenRequest[] {
    const lastGrantMs = ({ session, needs }: TokenRequest) =>
      this.allotments.lastGrantMs(session!, needs[0]!.account.name)
    const clients = requests.filter(({ session }) => session !== null).sort((a, b) => lastGrantMs(a) - lastGrantMs(b))
    let at = 0
    return requests.map((request) => (request.session === null ? request : clients[at++]!))
  }

  /** Serves takes that arrived after the batch was sent, if tokens remain and no earlier request waits for them. */
  #serveNewcomers(pending: readonly TokenRequest[], answered: Set<TokenRequest>, nowMs: number): void {
    const waitedFor = new Set<TokenBalance>()
    for (const request of pending) {
      if (answered.has(request)) continue
      const fresh = request.session === null && request.drawSeq === 0 && request.keySeq === 0
      const first = fresh && !request.needs.some(({ account }) => waitedFor.has(account))
      if (first && this.serve(request, nowMs)) answered.add(request)
      else for (const { account } of request.needs) waitedFor.add(account)
    }
  }

  #retryAtMs(request: TokenRequest, nowMs: number): number {
    return Math.max(this.availableAtMs(request), nowMs + L.cycleMsMin)
  }
}

/** Whether the quota admits takes while the leader is unavailable. */
export const failsOpen = ({ spec }: QuotaView): boolean => spec.shadow || spec.whenUnavailable === 'allow'

/** Divides `tokens` among `wants` by max-min fairness, with equal weights. */
export function shareEqually(tokens: number, wants: readonly number[]): readonly number[] {
  return share(tokens, wants, new Array<number>(wants.length).fill(1))
}

/** Among the accounts that lack tokens, the one that will have them last. */
function bottleneck(needs: readonly Need[]): Need {
  let found = needs[0]!
  let latestMs = Number.NEGATIVE_INFINITY
  for (const need of needs) {
    const { account, least } = need
    const untilMs = account.free < least ? account.availableAtMs(least) : Number.NEGATIVE_INFINITY
    if (untilMs <= latestMs) continue
    latestMs = untilMs
    found = need
  }
  return found
}
