/** Builds the claims of a draw: one per queued client, one per waiting request, and one per prefetch. */
import { type Claim, IN_ADVANCE, LIMITS, type Want } from '@leasehold/protocol'
import { QUOTA_LIMITS as L } from '../limits.js'
import { AWAITING, type TokenRequest } from '../pending-requests.js'
import { Account } from './account.js'

/** The claims on one account. */
interface AccountClaims {
  readonly list: Claim[]
  /** The account's free tokens that no earlier request in this draw counts on. */
  free: number
  /** See Want.waitedMs. */
  waitedMs?: readonly number[]
}

/** The claims of one draw, and the requests that they cover. Other requests wait for the next draw. */
export interface DrawClaims {
  readonly wants: ReadonlyMap<Account, Want>
  readonly requests: readonly TokenRequest[]
}

/** Collects claims up to the limits of a draw. Tokens that are already free on this member are not claimed. */
export function collectClaims(
  queued: Iterable<Account>,
  requests: readonly TokenRequest[],
  accounts: Iterable<Account>,
  members: number,
  nowMs: number,
): DrawClaims {
  const claims = new Map<Account, AccountClaims>()
  const claimsFor = (account: Account): AccountClaims => {
    const known = claims.get(account)
    if (known !== undefined) return known
    const fresh = { list: [], free: account.freeAt(nowMs) }
    claims.set(account, fresh)
    return fresh
  }
  const claimed: TokenRequest[] = []
  let count = 0
  for (const account of queued) {
    if (claims.size >= LIMITS.drawQuotasMax || count + LIMITS.drawClaimsMax > L.claimsPerDrawMax) break
    const waiters = account.queue.claim(nowMs)
    if (waiters.length === 0) {
      claimsFor(account)
      continue
    }
    // The free tokens can serve no waiter. Holding them would block refill that a take at another member may need.
    if (account.freeAt(nowMs) > 0) account.returnFree()
    const entry = claimsFor(account)
    entry.waitedMs = waiters.slice(0, L.announcedMax).map(({ sinceMs }) => Math.floor(nowMs - sinceMs))
    for (const { tokens, cost } of waiters) appendClaim(entry.list, [tokens, 1, cost])
    count += entry.list.length
  }
  for (const request of requests) {
    if (request.drawSeq !== 0 || (request.awaiting & AWAITING.draw) === 0) continue
    const fits = claims.size + request.needs.length <= LIMITS.drawQuotasMax
    if (!fits || count + request.needs.length > L.claimsPerDrawMax) break
    claimed.push(request)
    for (const { account, tokens, least } of request.needs) {
      if (!(account instanceof Account)) continue
      const entry = claimsFor(account)
      const local = Math.min(entry.free, tokens)
      entry.free -= local
      count++
      if (local < tokens) appendClaim(entry.list, [tokens - local, 1, Math.max(1, least - local)])
    }
  }
  for (const account of accounts) {
    if (account.exhaustedUntilMs > nowMs || account.freeAt(nowMs) >= account.lowWatermark) continue
    // A prefetch without the queue's claims would make the leader conclude that the queue is empty.
    if (account.queue.blocked) continue
    const prefetch = account.prefetchSize(members)
    if (prefetch > 0 && claims.size < LIMITS.drawQuotasMax) claimsFor(account).list.push([prefetch, 1, IN_ADVANCE])
  }
  const wants = new Map<Account, Want>()
  for (const [account, { list, waitedMs }] of claims)
    wants.set(account, { quota: account.name, claims: list, ...(waitedMs !== undefined && { waitedMs }) })
  return { wants, requests: claimed }
}

/** Appends a claim. If the list is full, merges it into the last one, whose weight then counts for both. */
function appendClaim(list: Claim[], [tokens, weight, least]: Claim): void {
  const last = list.at(-1)
  if (last === undefined || list.length < LIMITS.drawClaimsMax - 1) list.push([tokens, weight, least])
  else list[list.length - 1] = [last[0] + tokens, last[1] + weight, Math.min(last[2], least)]
}
