/**
 * Replies to clients in wait queues. A request is held while the client's turn is near, so that tokens reach it as
 * soon as they are drawn. Otherwise the reply sets a time to poll again, and the client keeps its place until then.
 */
import { LIMITS } from '@leasehold/protocol'
import { type Dispenser, shareEqually } from '../dispenser.js'
import { QUOTA_LIMITS as L } from '../limits.js'
import type { DrawTokens, TokenRequest } from '../pending-requests.js'
import type { QuotaValidator } from '../validation.js'
import type { Account } from './account.js'
import type { Waiter } from './wait-queue.js'

export class QueueService {
  /** The accounts whose queues are active. */
  readonly accounts = new Set<Account>()
  readonly #dispenser: Dispenser
  readonly #validator: QuotaValidator

  constructor(dispenser: Dispenser, validator: QuotaValidator) {
    this.#dispenser = dispenser
    this.#validator = validator
  }

  join(account: Account, request: DrawTokens, waitMs: number, nowMs: number): void {
    const { queue } = account
    this.#replyToHeld(queue.get(request.session), nowMs)
    const waiter = queue.join(request, waitMs, nowMs)
    this.accounts.add(account)
    if (waiter.assigned > 0) this.#deliver(account, waiter, account.waiting > 0 ? 0 : account.free, nowMs)
    else if (!queue.drawing && queue.dueMs > nowMs) this.#release(account, waiter, nowMs)
  }

  leave(account: Account, session: object, nowMs: number): void {
    const waiter = account.queue.get(session)
    if (waiter === undefined) return
    this.#replyToHeld(waiter, nowMs)
    account.queue.leave(waiter)
  }

  /** Removes a closed session from all queues. */
  detach(session: object): void {
    for (const { queue } of this.accounts) {
      const waiter = queue.get(session)
      if (waiter !== undefined) queue.leave(waiter)
    }
  }

  /** After a draw, serves each waiter's oldest take in order. The rest is shared with the unqueued `others`. */
  serve(account: Account, others: readonly TokenRequest[], nowMs: number): void {
    account.queue.assignAfterDraw(nowMs)
    const ready = [...account.queue.all()].filter(({ assigned, request, spend }) => assigned > 0 && (request ?? spend))
    const wants = ready.map(({ tokens, cost }) => tokens - cost)
    if (ready.length > 0)
      for (const { needs } of others) for (const need of needs) if (need.account === account) wants.push(need.tokens)
    const extras = shareEqually(account.free, wants)
    for (const [index, waiter] of ready.entries()) this.#deliver(account, waiter, extras[index]!, nowMs)
    if (account.waiting > 0) account.polls.collect(1)
    for (const waiter of account.queue.all()) this.#release(account, waiter, nowMs)
  }

  /** Replies to requests that have been held long enough, and removes clients that stopped polling. */
  tick(nowMs: number): void {
    for (const account of this.accounts) {
      const { queue } = account
      // Hold a request through its draw, so that the client does not mistake an outage for an exhausted quota.
      const undecided = queue.drawing || queue.dueMs <= nowMs
      for (const waiter of queue.all()) {
        const { request, untilMs } = waiter
        if (request === null && nowMs >= untilMs) queue.passOn(waiter)
        else if (!undecided) this.#release(account, waiter, nowMs)
      }
      if (!queue.isActive(nowMs)) this.accounts.delete(account)
    }
  }

  /** Removes the clients from the queues of `accounts`, and calls `reject` for each held request. */
  clear(reject: (request: DrawTokens) => void, accounts: Iterable<Account> = this.accounts): void {
    for (const { queue } of accounts) {
      for (const waiter of queue.all()) {
        if (waiter.spend === undefined) queue.leave(waiter)
        if (waiter.request !== null) reject(waiter.request)
      }
    }
  }

  #deliver(account: Account, waiter: Waiter, extra: number, nowMs: number): void {
    const { queue } = account
    const tokens = Math.min(waiter.tokens, waiter.cost + extra)
    queue.leave(waiter)
    queue.servedMs = nowMs
    if (waiter.spend !== undefined) {
      waiter.spend(tokens, nowMs)
      return
    }
    const scarce = account.available === 0 || account.isContended(nowMs)
    // The hint is capped, because the client's next take is decided by its own request.
    const retryAfterMs = scarce ? Math.min(L.cycleMsMax, this.#minWaitMs(account, 1 + tokens, 0, nowMs)) : 0
    this.#dispenser.replyToClient(waiter.request!, tokens, nowMs, { retryAfterMs, pollMs: 0 })
  }

  /** Answers a held request without tokens, unless it is worth holding. */
  #release(account: Account, waiter: Waiter, nowMs: number): void {
    const { request, cost, deadlineMs } = waiter
    if (request === null) return
    const retryAfterMs = this.#minWaitMs(account, cost, deadlineMs - nowMs, nowMs)
    const hopeless = nowMs + retryAfterMs >= deadlineMs
    // The client polls again shortly before its turn.
    const pollMs = Math.min(L.pollMsMax, Math.max(0, Math.floor(account.queue.turnMs(waiter) - nowMs - L.holdMs / 2)))
    if (!hopeless && pollMs < L.holdMs && nowMs < waiter.untilMs) return
    waiter.request = null
    waiter.untilMs = Math.min(deadlineMs, nowMs + pollMs + L.pollMsMax)
    if (hopeless) account.queue.leave(waiter)
    this.#dispenser.replyToClient(request, 0, nowMs, { retryAfterMs, pollMs })
  }

  /** Replies to the waiter's held request, if any, because a newer request replaces it. */
  #replyToHeld(waiter: Waiter | undefined, nowMs: number): void {
    if (waiter === undefined || waiter.request === null) return
    this.#dispenser.replyToClient(waiter.request, 0, nowMs, { retryAfterMs: 1, pollMs: 0 })
    waiter.request = null
  }

  /**
   * A lower bound on the time until `tokens` are available. Waiters ahead do not count, because they may give up.
   * Tokens that others hold are returned within an allotment's lifetime if unused, so they count for a take that can
   * wait longer than that.
   */
  #minWaitMs(account: Account, tokens: number, timeoutMs: number, nowMs: number): number {
    const untilMs = (count: number) => Math.max(1, Math.ceil(account.updatedMs + account.refillMs(count) - nowMs))
    const refillMs = untilMs(tokens)
    if (refillMs < timeoutMs || timeoutMs <= LIMITS.quotaGrantMs) return refillMs
    const returnedMs = untilMs(tokens - this.#validator.heldElsewhere(account))
    return returnedMs < timeoutMs ? returnedMs : refillMs
  }
}
