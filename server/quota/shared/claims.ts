/** Builds the claims of a draw: one per queued client, one per waiting request, and one per prefetch. */
import { type Claim, IN_ADVANCE, LIMITS, type Want } from '@leasehold/protocol'
import { QUOTA_LIMITS as L } from '../limits.js'
import { Account } from './account.js'
import { type Ask, OWED } from './pending-requests.js'

/** The claims on one account. */
interface Claims {
  readonly list: Claim[]
  /** The account's free tokens that no earlier request in this draw counts on. */
  free: number
  /** See Want.waitedMs. */
  waitedMs?: readonly number[]
}

/** The claims of one draw, and the requests that they cover. Other requests wait for the next draw. */
export interface Claimed {
  readonly wants: ReadonlyMap<Account, Want>
  readonly asks: readonly Ask[]
}

/** Collects claims up to the limits of a draw. Tokens that are already free on this member are not claimed. */
export function claimsOf(
  queued: Iterable<Account>,
  asks: readonly Ask[],
  accounts: Iterable<Account>,
  members: number,
  nowMs: number,
): Claimed {
  const claims = new Map<Account, Claims>()
  const on = (account: Account): Claims => {
    const known = claims.get(account)
    if (known !== undefined) return known
    const fresh = { list: [], free: account.freeAt(nowMs) }
    claims.set(account, fresh)
    return fresh
  }
  const claimed: Ask[] = []
  let count = 0
  for (const account of queued) {
    if (claims.size >= LIMITS.drawQuotasMax || count + LIMITS.drawClaimsMax > L.claimsPerDrawMax) break
    const waiters = account.queue.claim(nowMs)
    if (waiters.length === 0) {
      on(account)
      continue
    }
    // The free tokens can serve no waiter. Holding them would block refill that a take at another member may need.
    if (account.freeAt(nowMs) > 0) account.giveBack()
    const own = on(account)
    own.waitedMs = waiters.slice(0, L.announcedMax).map(({ sinceMs }) => Math.floor(nowMs - sinceMs))
    for (const { tokens, cost } of waiters) add(own.list, [tokens, 1, cost])
    count += own.list.length
  }
  for (const ask of asks) {
    if (ask.seq !== 0 || (ask.owed & OWED.draw) === 0) continue
    const room = claims.size + ask.needs.length <= LIMITS.drawQuotasMax
    if (!room || count + ask.needs.length > L.claimsPerDrawMax) break
    claimed.push(ask)
    for (const { account, tokens, least } of ask.needs) {
      if (!(account instanceof Account)) continue
      const own = on(account)
      const here = Math.min(own.free, tokens)
      own.free -= here
      count++
      if (here < tokens) add(own.list, [tokens - here, 1, Math.max(1, least - here)])
    }
  }
  for (const account of accounts) {
    if (account.exhaustedUntilMs > nowMs || account.freeAt(nowMs) >= account.lowTokens) continue
    // A prefetch without the queue's claims would make the leader conclude that the queue is empty.
    if (account.queue.blocked) continue
    const ahead = account.aheadOf(members)
    if (ahead > 0 && claims.size < LIMITS.drawQuotasMax) on(account).list.push([ahead, 1, IN_ADVANCE])
  }
  const wants = new Map<Account, Want>()
  for (const [account, { list, waitedMs }] of claims)
    wants.set(account, { quota: account.name, claims: list, ...(waitedMs !== undefined && { waitedMs }) })
  return { wants, asks: claimed }
}

/** Appends a claim. If the list is full, merges it into the last one, whose weight then counts for both. */
function add(list: Claim[], [tokens, weight, least]: Claim): void {
  const last = list.at(-1)
  if (last === undefined || list.length < LIMITS.drawClaimsMax - 1) list.push([tokens, weight, least])
  else list[list.length - 1] = [last[0] + tokens, last[1] + weight, Math.min(last[2], least)]
}
