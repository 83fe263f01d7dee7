/** Validates and replies to adjustments (`KeyChange`), which reset a key or settle the actual cost of a take. */
import { ERRORS, type ErrorCode, KEY_FORMAT, type KeyChange } from '@leasehold/protocol'
import type { Recipient } from '../../replica/index.js'
import type { ConfirmedRejections } from '../confirmed-rejections.js'
import { TOO_MANY_WAITING } from '../messages.js'
import type { PeekDeps } from '../peek.js'
import type { Rejection } from '../validation.js'
import type { AdjustmentOutcome } from './adjustment-forwarder.js'
import { resolveKeyOverride } from './key-overrides.js'

export interface AdjustmentHandlerDeps extends PeekDeps {
  readonly doubts: ConfirmedRejections
}

/** What is said where whoever leads has said nothing. */
const FAILURES: Readonly<Record<Extract<AdjustmentOutcome, string>, readonly [ErrorCode, string]>> = {
  unsent: ['NO_QUORUM', 'the cluster has no leader; nothing was changed'],
  unanswered: ['OUTCOME_UNKNOWN', 'the leader did not reply; retry with the same idempotency key'],
  overloaded: ['OVERLOADED', TOO_MANY_WAITING],
}

export class AdjustmentHandler {
  readonly #parts: AdjustmentHandlerDeps

  constructor(parts: AdjustmentHandlerDeps) {
    this.#parts = parts
  }

  /** `sure`: this member knows everything that was acknowledged when it was asked. */
  change(change: KeyChange, to: Recipient, id: number, attempt: number, nowMs: () => number, sure = false): void {
    const { answers, doubts, keys } = this.#parts
    const fault = this.#fault(change)
    if (fault !== null) {
      const again = sure ? null : () => this.change(change, to, id, attempt, nowMs, true)
      doubts.reject(fault, to, id, attempt, again)
      return
    }
    let own = true
    keys.adjust(change, nowMs(), (outcome) => {
      const { outside } = answers
      if (!own) answers.outside = true
      if (typeof outcome === 'string') answers.reject(to, id, attempt, ...FAILURES[outcome])
      else answers.adjusted(to, id, attempt, outcome)
      answers.outside = outside
      if (!own && !outside) answers.flush()
    })
    own = false
  }

  #fault({ quota, key }: KeyChange): Rejection | null {
    const { replica, rules } = this.#parts
    if (replica.state.format < KEY_FORMAT) return { code: 'UPGRADE_PENDING', message: ERRORS.UPGRADE_PENDING.help }
    const fault = rules.validate([{ quota, cost: 1, key }])
    if (fault !== null) return fault
    const own = resolveKeyOverride(replica, { quota, cost: 1, key }).quota
    return own === quota
      ? null
      : { code: 'INVALID_ARGUMENT', message: `the key is mapped to another quota, so ${quota} has no bucket for it` }
  }
}
