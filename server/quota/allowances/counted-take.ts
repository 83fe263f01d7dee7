/** The state of one take whose usage is counted, from its arrival to its reply. */
import { TAKE, TAKE_WAIT_MS_MIN, type TakeItem, type TakeRequest } from '@leasehold/protocol'
import type { Fingerprint, Recipient } from '../../replica/index.js'
import type { Rejection, ReplyTarget } from '../replies.js'
import { fingerprintOf, NO_FINGERPRINT } from './usage-log.js'

export type OnRates = (code: number, fields: readonly unknown[]) => void

/** One take. It is also the recipient of the rates' replies, which keeps them from being counted again. */
export class CountedTake implements Recipient {
  readonly request: TakeRequest
  readonly target: ReplyTarget
  readonly fingerprint: Fingerprint
  readonly deadlineMs: number
  readonly sinceMs: number
  readonly untilMs: number
  /** Set while it waits for the rates. */
  onRates: OnRates | null = null
  /** Set while it is in the log: what to call once it has been answered, or would go on waiting. */
  afterCommit: (() => void)[] | null = null
  /** This member has caught up with the leader since the take arrived, or has tried to. */
  confirmed = false
  /** Why it could not. */
  outage: Rejection | null = null
  /** The log has shown that no earlier attempt was charged, or will be. */
  fenced = false
  ended = false

  constructor(request: TakeRequest, target: ReplyTarget, deadlineMs: number, nowMs: number) {
    const { mode, items, waitMs = 0, ageMs = 0, idempotencyKey, requestId = null } = request
    this.request = request
    this.target = target
    this.fingerprint = NO_FINGERPRINT
    if (idempotencyKey !== undefined && mode <= TAKE.upTo) {
      const fields: (string | number | null)[] = [idempotencyKey, requestId]
      // The cost of an `upTo` take depends on the burst at the time.
      for (const { quota, key, cost } of items) fields.push(quota, key, mode === TAKE.all ? cost : 0)
      this.fingerprint = fingerprintOf(fields)
    }
    this.deadlineMs = waitMs > 0 ? Number.POSITIVE_INFINITY : deadlineMs
    this.sinceMs = nowMs - ageMs
    this.untilMs = waitMs > TAKE_WAIT_MS_MIN ? nowMs + waitMs : 0
  }

  /** False if its sender has numbered it as the first attempt. */
  get mayBeRetry(): boolean {
    return this.target.attempt > 1 || !this.request.countsAttempts
  }

  get isRead(): boolean {
    return this.request.mode > TAKE.upTo
  }

  /** The fewest tokens that the item must get. */
  leastOf({ cost }: TakeItem): number {
    return this.request.mode === TAKE.upTo ? 1 : cost
  }

  reply(_id: number, _attempt: number, code: number, fields: readonly unknown[]): void {
    const { onRates } = this
    this.onRates = null
    onRates?.(code, fields)
  }

  flush(): void {}
}
