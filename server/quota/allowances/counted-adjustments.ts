/**
 * Settles, resets and grants for keys whose usage is counted. The usage changes first, through the log, and then the
 * key's bucket. Each step is executed once per request ID, so a retry completes an adjustment that failed in between.
 */
import {
  ADJUSTED,
  type KeyChange,
  type KeyGrant,
  limitsOf,
  OK,
  OP,
  periodsOf,
  planOf,
  ratesOf,
  TAKE,
  type TakeItem,
} from '@leasehold/protocol'
import type { Replica } from '../../replica/index.js'
import type { QuotaReplies, Rejection, ReplyTarget } from '../replies.js'
import type { Decision } from '../take/decision.js'
import type { Rates } from '../take/rates.js'
import type { TakePath } from '../take/take-path.js'
import { keyStateOf } from './key-state.js'
import { fingerprintOf, type UsageLog } from './usage-log.js'

const INCOMPLETE: Rejection = {
  code: 'OUTCOME_UNKNOWN',
  message: "the key's allowances were adjusted, but its rates may not be; retry with the same idempotency key",
}

export type Adjustment = KeyChange | KeyGrant

interface CountedAdjustmentsDeps {
  readonly replica: Replica
  readonly replies: QuotaReplies
  readonly log: UsageLog
  readonly rates: Rates
  readonly path: TakePath
}

export class CountedAdjustments {
  readonly #deps: CountedAdjustmentsDeps

  constructor(deps: CountedAdjustmentsDeps) {
    this.#deps = deps
  }

  /** Why a grant is invalid for its quota, which must exist. */
  validateGrant({ quota, per }: KeyGrant): Rejection | null {
    const periods = periodsOf(this.#deps.replica.state.quota(quota)!.spec)
    if (per === null ? periods.length > 0 : periods.includes(per)) return null
    const message = `${quota} has no allowance${per === null ? '' : ` per ${per}`}, so no tokens can be granted`
    return { code: 'INVALID_ARGUMENT', message }
  }

  /** The key's usage must be counted. `restart` is called if the quota changes first. */
  adjust(adjustment: Adjustment, principal: string, target: ReplyTarget, restart: () => void): void {
    const { replica, replies, log } = this.#deps
    const { quota, key, tokens, request, plan } = adjustment
    const { spec } = replica.state.quota(quota)!
    // A plan that was removed since the take must not fail its settle.
    const item: TakeItem = { quota, key, cost: 1, ...(plan !== undefined && planOf(spec, plan) && { plan }) }
    const dated = log.prepare(item, tokens ?? 0)
    const isGrant = 'per' in adjustment
    const takenAtMs = isGrant || tokens === null ? 0 : (adjustment.takenAtMs ?? 0)
    if ('code' in dated) {
      replies.reject(target, dated)
      return
    }
    // What was admitted must be settled, and an operator's change made, even if there is no room.
    const noRoom = !isGrant && takenAtMs === 0 && dated.tokens > 0 ? log.checkRoom(dated) : null
    if (noRoom !== null) {
      replies.reject(target, noRoom)
      return
    }
    const kind = isGrant ? 'grant' : tokens === null ? 'reset' : 'settle'
    const fields = { kind, per: isGrant ? adjustment.per : null, takenAtMs, item: dated } as const
    const command = { op: OP.usageAdjust, principal, ...fingerprintOf([request, quota, key, kind]), ...fields }
    log.submit(command, Number.POSITIVE_INFINITY, (outcome) => {
      if ('code' in outcome) replies.reject(target, outcome)
      else if (outcome.outcome === 'outdated') restart()
      else if (isGrant || limitsOf(spec).every((limit) => ratesOf(limit).length === 0))
        this.#reply(item, outcome.replayed, target)
      else
        this.#deps.rates.adjust({ quota, key, tokens, request, ...(plan && { plan }) }, (result) => {
          if ('code' in result) replies.reject(target, INCOMPLETE)
          else this.#reply(item, outcome.replayed, target)
        })
    })
  }

  /** The adjustment has succeeded, even if the key cannot be read. */
  #reply(item: TakeItem, replayed: boolean, target: ReplyTarget): void {
    const decide = (_id: number, _attempt: number, read: Decision): void => {
      const { remaining, limit, resetMs, limits } = read.outcome === 'failed' ? keyStateOf([]) : read.reply
      this.#deps.replies.send(target, OK, ADJUSTED.encode({ remaining, limit, resetMs, replayed, limits }))
    }
    this.#deps.path.take(
      { mode: TAKE.peek, items: [item] },
      { decide, flush() {} },
      0,
      1,
      Number.POSITIVE_INFINITY,
      true,
    )
  }
}
