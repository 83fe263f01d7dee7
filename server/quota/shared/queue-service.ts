/**
 * Replies to clients in wait queues. A request is held while the client's turn is near, so that tokens reach it as
 * soon as they are drawn. Otherwise the reply sets a time to poll again, and the client keeps its place until then.
 */
import { LIMITS, share } from '@leasehold/protocol'
import { QUOTA_LIMITS as L } from '../limits.js'
import type { Rules } from '../validation.js'
import type { Account } from './account.js'
import type { Dispenser } from './dispenser.js'
import type { Ask } from './pending-requests.js'
import type { Waiter } from './wait-queue.js'

export class QueueService {
  /** The accounts whose queues are active. */
  readonly accounts = new Set<Account>()
  readonly #dispenser: Dispenser
  readonly #validator: Rules

  constructor(serving: Dispenser, rules: Rules) {
    this.#dispenser = serving
    this.#validator = rules
  }

  join(account: Account, ask: Ask, waitMs: number, nowMs: number): void {
    const { queue } = account
    this.#replyToHeld(queue.get(ask.session!), nowMs)
    const waiter = queue.join(ask, waitMs, nowMs)
    this.accounts.add(account)
    if (waiter.assigned > 0) this.#deliver(account, waiter, account.waiting > 0 ? 0 : account.free, nowMs)
    else if (!queue.claiming && queue.dueMs > nowMs) this.#release(account, waiter, nowMs)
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
  serve(account: Account, others: readonly Ask[], nowMs: number): void {
    account.queue.drawn(nowMs)
    const ready = [...account.queue.all()].filter(({ assigned, ask }) => assigned > 0 && ask !== null)
    const wants = ready.map(({ tokens, cost }) => tokens - cost)
    if (ready.length > 0)
      for (const { needs } of others) for (const need of needs) if (need.account === account) wants.push(need.tokens)
    const extras = share(
      account.free,
      wants,
      wants.map(() => 1),
    )
    for (const [index, waiter] of ready.entries()) this.#deliver(account, waiter, extras[index]!, nowMs)
    for (const waiter of account.queue.all()) this.#release(account, waiter, nowMs)
  }

  /** Replies to requests that have been held long enough, and removes clients that stopped polling. */
  tick(nowMs: number): void {
    for (const account of this.accounts) {
      const { queue } = account
      // Hold a request through its draw, so that the client does not mistake an outage for an exhausted quota.
      const undecided = queue.claiming || queue.dueMs <= nowMs
      for (const waiter of queue.all()) {
        const { ask, untilMs } = waiter
        if (ask === null && nowMs >= untilMs) queue.leave(waiter)
        else if (!undecided) this.#release(account, waiter, nowMs)
      }
      if (!queue.isActive(nowMs)) this.accounts.delete(account)
    }
  }

  /** Empties every queue, and calls `reject` for each held request. */
  clear(refuse: (ask: Ask) => void): void {
    for (const { queue } of this.accounts) {
      for (const waiter of queue.all()) {
        queue.leave(waiter)
        if (waiter.ask !== null) refuse(waiter.ask)
      }
    }
  }

  #deliver(account: Account, waiter: Waiter, extra: number, nowMs: number): void {
    const { queue } = account
    const tokens = Math.min(waiter.tokens, waiter.cost + extra)
    queue.leave(waiter)
    const scarce = account.available === 0 || account.isContended(nowMs)
    // The hint is capped, because the client's next take is decided by its own request.
    const retryAfterMs = scarce ? Math.min(L.cycleMsMax, this.#minWaitMs(account, 1 + tokens, 0, nowMs)) : 0
    this.#dispenser.answerClient(waiter.ask!, tokens, nowMs, { retryAfterMs, pollMs: 0 })
  }

  /** Answers a held request without tokens, unless it is worth holding. */
  #release(account: Account, waiter: Waiter, nowMs: number): void {
    const { ask, cost, deadlineMs } = waiter
    if (ask === null) return
    const retryAfterMs = this.#minWaitMs(account, cost, deadlineMs - nowMs, nowMs)
    const hopeless = nowMs + retryAfterMs >= deadlineMs
    // The client polls again shortly before its turn.
    const pollMs = Math.min(L.pollMsMax, Math.max(0, Math.floor(account.queue.turnMs(waiter) - nowMs - L.holdMs / 2)))
    if (!hopeless && pollMs < L.holdMs && nowMs < waiter.untilMs) return
    waiter.ask = null
    waiter.untilMs = Math.min(deadlineMs, nowMs + pollMs + L.pollMsMax)
    if (hopeless) account.queue.leave(waiter)
    this.#dispenser.answerClient(ask, 0, nowMs, { retryAfterMs, pollMs })
  }

  /** Replies to the waiter's held request, if any, because a newer request replaces it. */
  #replyToHeld(waiter: Waiter | undefined, nowMs: number): void {
    if (waiter === undefined || waiter.ask === null) return
    this.#dispenser.answerClient(waiter.ask, 0, nowMs, { retryAfterMs: 1, pollMs: 0 })
    waiter.ask = null
  }

  /**
   * A lower bound on the time until `tokens` are available. Waiters ahead do not count, because they may give up.
   * Tokens that others hold are returned within an allotment's lifetime if unused, so they count for a take that can
   * wait longer than that.
   */
  #minWaitMs(account: Account, tokens: number, patienceMs: number, nowMs: number): number {
    const untilMs = (count: number) => Math.max(1, Math.ceil(account.toldMs + account.refillMs(count) - nowMs))
    const refillMs = untilMs(tokens)
    if (refillMs < patienceMs || patienceMs <= LIMITS.quotaGrantMs) return refillMs
    const returnedMs = untilMs(tokens - this.#validator.held(account))
    return returnedMs < patienceMs ? returnedMs : refillMs
  }
}
