/** Says what a take would be answered, and takes nothing. */
import type { TakeItem } from '@leasehold/protocol'
import type { Recipient, Replica } from '../replica/index.js'
import { resolveKeyOverride } from './keyed/key-overrides.js'
import type { KeyedLimiter } from './keyed/keyed-limiter.js'
import { underPlan } from './keyed/plans.js'
import type { Answers } from './replies.js'
import type { Accounts } from './shared/accounts.js'
import { waitOf } from './shared/refill-wait.js'
import type { Rules } from './validation.js'

export interface PeekDeps {
  readonly replica: Replica
  readonly accounts: Accounts
  readonly answers: Answers
  readonly rules: Rules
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
    const view = underPlan(whole, plan)
    if (key === null) {
      const free = accounts.of(quota, nowMs).freeAt(nowMs)
      const afterMs = waitOf(replica.state.flowsOf(quota), cost - free)
      answers.peeked(to, id, attempt, view, free + rules.left(quota), afterMs, 'exact')
      return
    }
    let own = true
    keys.peek(whole, taken, nowMs, (left) => {
      if (!own) answers.outside = true
      if (left !== null) answers.peeked(to, id, attempt, view, left.remaining, left.retryAfterMs, 'key', left.fullMs)
      else answers.refuse(to, id, attempt, 'NO_QUORUM', 'cannot read the remaining tokens: the leader is unavailable')
      if (own) return
      answers.outside = false
      answers.flush()
    })
    own = false
  }
}
