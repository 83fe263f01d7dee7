/**
 * Answers the requests of queued clients (wait-queue.ts). A request is held while the client's turn is near, so that tokens reach it
 * the moment they are drawn. Otherwise the client is told when to ask again, and keeps its place meanwhile.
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
  readonly #serving: Dispenser
  readonly #rules: Rules

  constructor(serving: Dispenser, rules: Rules) {
    this.#serving = serving
    this.#rules = rules
  }

  join(account: Account, ask: Ask, waitMs: number, nowMs: number): void {
    const { queue } = account
    this.#answerHeld(queue.get(ask.session!), nowMs)
    const waiter = queue.join(ask, waitMs, nowMs)
    this.accounts.add(account)
    if (waiter.assigned > 0) this.#deliver(account, waiter, account.waiting > 0 ? 0 : account.free, nowMs)
    else if (!queue.claiming && queue.dueMs > nowMs) this.#release(account, waiter, nowMs)
  }

  leave(account: Account, session: object, nowMs: number): void {
    const waiter = account.queue.get(session)
    if (waiter === undefined) return
    this.#answerHeld(waiter, nowMs)
    account.queue.leave(waiter)
  }

  /** The connection is gone. */
  detach(session: object): void {
    for (const { queue } of this.accounts) {
      const waiter = queue.get(session)
      if (waiter !== undefined) queue.leave(waiter)
    }
  }

  /** After a draw: each waiter in turn gets its oldest take. The rest is shared fairly with the unqueued requests in `others`. */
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

  /** Answers requests that were held long enough, and drops the places of clients that stopped asking. */
  tick(nowMs: number): void {
    for (const account of this.accounts) {
      const { queue } = account
      // A request stays held through its draw: if the cluster is unavailable, the client must not conclude that the quota is exhausted.
      const undecided = queue.claiming || queue.dueMs <= nowMs
      for (const waiter of queue.all()) {
        const { ask, untilMs } = waiter
        if (ask === null && nowMs >= untilMs) queue.leave(waiter)
        else if (!undecided) this.#release(account, waiter, nowMs)
      }
      if (!queue.isActive(nowMs)) this.accounts.delete(account)
    }
  }

  /** Empties every queue. `refuse` answers the held requests. */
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
    // The client's next take is judged by a request of its own.
    const retryAfterMs = scarce ? Math.min(L.cycleMsMax, this.#certainMs(account, 1 + tokens, 0, nowMs)) : 0
    this.#serving.answerClient(waiter.ask!, tokens, nowMs, { retryAfterMs, pollMs: 0 })
  }

  /** Answers a held request without tokens, unless it is worth holding. */
  #release(account: Account, waiter: Waiter, nowMs: number): void {
    const { ask, cost, deadlineMs } = waiter
    if (ask === null) return
    const retryAfterMs = this.#certainMs(account, cost, deadlineMs - nowMs, nowMs)
    const hopeless = nowMs + retryAfterMs >= deadlineMs
    // The client asks again shortly before its turn.
    const pollMs = Math.min(L.pollMsMax, Math.max(0, Math.floor(account.queue.turnMs(waiter) - nowMs - L.holdMs / 2)))
    if (!hopeless && pollMs < L.holdMs && nowMs < waiter.untilMs) return
    waiter.ask = null
    waiter.untilMs = Math.min(deadlineMs, nowMs + pollMs + L.pollMsMax)
    if (hopeless) account.queue.leave(waiter)
    this.#serving.answerClient(ask, 0, nowMs, { retryAfterMs, pollMs })
  }

  /** A repeated request replaces the one that is held. */
  #answerHeld(waiter: Waiter | undefined, nowMs: number): void {
    if (waiter === undefined || waiter.ask === null) return
    this.#serving.answerClient(waiter.ask, 0, nowMs, { retryAfterMs: 1, pollMs: 0 })
    waiter.ask = null
  }

  /**
   * For how long so many tokens certainly cannot be had. Waiters ahead do not count, because they may give up. Tokens that others
   * hold are returned within a grant's lifetime if unused, so they count for a take that can wait longer than that.
   */
  #certainMs(account: Account, tokens: number, patienceMs: number, nowMs: number): number {
    const untilMs = (count: number) => Math.max(1, Math.ceil(account.toldMs + account.refillMs(count) - nowMs))
    const refillMs = untilMs(tokens)
    if (refillMs < patienceMs || patienceMs <= LIMITS.quotaGrantMs) return refillMs
    const returnedMs = untilMs(tokens - this.#rules.held(account))
    return returnedMs < patienceMs ? returnedMs : refillMs
  }
}
