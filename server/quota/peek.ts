/** Says what a take would be answered, and takes nothing. */
import type { TakeItem } from '@leasehold/protocol'
import type { Recipient, Replica } from '../replica/index.js'
import { resolveKeyOverride } from './keyed/key-overrides.js'
import type { KeyedLimiter } from './keyed/keyed-limiter.js'
import { withPlan } from './keyed/plans.js'
import type { QuotaReplies } from './replies.js'
import type { Accounts } from './shared/accounts.js'
import { refillWaitMs } from './shared/refill-wait.js'
import type { QuotaValidator } from './validation.js'

export interface PeekDeps {
  readonly replica: Replica
  readonly accounts: Accounts
  readonly answers: QuotaReplies
  readonly rules: QuotaValidator
  readonly keys: KeyedLimiter
}

export class Peeks {
  readonly #parts: PeekDeps

  constructor(parts: PeekDeps) {
    this.#parts = parts
  }

  /** Of a key, whoever leads knows: where that is another member, the answer comes later. */
  peek(item: TakeItem, to: Recipient, id: number, attempt: number, nowMs: number): void {
    const { replica, accounts, answers, rules, keys } = this.#parts
    const taken = resolveKeyOverride(replica, item)
    const { quota, key, cost, plan } = taken
    const whole = replica.state.quota(quota)!
    const view = withPlan(whole, plan)
    if (key === null) {
      const free = accounts.open(quota, nowMs).freeAt(nowMs)
      const afterMs = refillWaitMs(replica.state.flowsOf(quota), cost - free)
      answers.peeked(to, id, attempt, view, free + rules.available(quota), afterMs, 'exact')
      return
    }
    let own = true
    keys.peek(whole, taken, nowMs, (left) => {
      if (!own) answers.outside = true
      if (left !== null) answers.peeked(to, id, attempt, view, left.remaining, left.retryAfterMs, 'key', left.fullMs)
      else answers.reject(to, id, attempt, 'NO_QUORUM', 'cannot read the remaining tokens: the leader is unavailable')
      if (own) return
      answers.outside = false
      answers.flush()
    })
    own = false
  }
}
