/** Builds the demands of a draw: one per queued client, one per waiting request, and one per prefetch. */
import { type Demand, IN_ADVANCE, LIMITS, type Want } from '@leasehold/protocol'
import { QUOTA_LIMITS as L } from '../limits.js'
import { AWAITING, type TokenRequest } from '../pending-requests.js'
import { Account } from './account.js'

/** The demands on one account. */
interface AccountDemands {
  readonly list: Demand[]
  /** The account's free tokens that no earlier request in this draw counts on. */
  free: number
  /** See Want.waitedMs. */
  waitedMs?: readonly number[]
}

/** The demands of one draw, and the requests that they cover. Other requests wait for the next draw. */
export interface DrawDemands {
  readonly wants: ReadonlyMap<Account, Want>
  readonly requests: readonly TokenRequest[]
}

/** Collects demands up to the limits of a draw. Tokens that are already free on this member are not requested. */
export function collectDemands(
  queued: Iterable<Account>,
  requests: Iterable<TokenRequest>,
  accounts: Iterable<Account>,
  members: number,
  nowMs: number,
): DrawDemands {
  const demands = new Map<Account, AccountDemands>()
  const demandsFor = (account: Account): AccountDemands => {
    const known = demands.get(account)
    if (known !== undefined) return known
    const fresh = { list: [], free: account.freeAt(nowMs) }
    demands.set(account, fresh)
    return fresh
  }
  const covered: TokenRequest[] = []
  let count = 0
  for (const account of queued) {
    if (demands.size >= LIMITS.drawQuotasMax || count + LIMITS.drawDemandsMax > L.demandsPerDrawMax) break
    const waiters = account.queue.demand(nowMs)
    if (waiters.length === 0) {
      demandsFor(account)
      continue
    }
    // The free tokens can serve no waiter. Holding them would block refill that a take at another member may need.
    if (account.freeAt(nowMs) > 0) account.returnFree()
    const entry = demandsFor(account)
    entry.waitedMs = waiters.slice(0, L.announcedMax).map(({ sinceMs }) => Math.floor(nowMs - sinceMs))
    for (const { tokens, cost } of waiters) appendDemand(entry.list, [tokens, 1, cost])
    count += entry.list.length
  }
  for (const request of requests) {
    if (request.drawSeq !== 0 || (request.awaiting & AWAITING.draw) === 0) continue
    const fits = demands.size + request.needs.length <= LIMITS.drawQuotasMax
    if (!fits || count + request.needs.length > L.demandsPerDrawMax) break
    covered.push(request)
    for (const { account, tokens, least } of request.needs) {
      if (!(account instanceof Account)) continue
      const entry = demandsFor(account)
      const local = Math.min(entry.free, tokens)
      entry.free -= local
      count++
      if (local < tokens) appendDemand(entry.list, [tokens - local, 1, Math.max(1, least - local)])
    }
  }
  for (const account of accounts) {
    if (account.exhaustedUntilMs > nowMs || account.freeAt(nowMs) >= account.lowWatermark) continue
    // A prefetch without the queue's demands would make the leader conclude that the queue is empty.
    if (account.queue.blocked) continue
    const prefetch = account.prefetchSize(members)
    if (prefetch > 0 && demands.size < LIMITS.drawQuotasMax) demandsFor(account).list.push([prefetch, 1, IN_ADVANCE])
  }
  const wants = new Map<Account, Want>()
  for (const [account, { list, waitedMs }] of demands)
    wants.set(account, { quota: account.name, demands: list, ...(waitedMs !== undefined && { waitedMs }) })
  return { wants, requests: covered }
}

/** Appends a demand. If the list is full, merges it into the last one, whose weight then counts for both. */
function appendDemand(list: Demand[], [tokens, weight, least]: Demand): void {
  const last = list.at(-1)
  if (last === undefined || list.length < LIMITS.drawDemandsMax - 1) list.push([tokens, weight, least])
  else list[list.length - 1] = [last[0] + tokens, last[1] + weight, Math.min(last[2], least)]
}
