/** The result of a take. Sessions, HTTP, the gateway check and the activity counts each read this value. */
import {
  ERRORS,
  type ErrorCode,
  EXCEEDED,
  type Exceeded,
  FAILURE,
  OK,
  type Reply,
  TAKEN,
  type TakeItem,
  type Taken,
} from '@leasehold/protocol'

export interface Admission {
  readonly outcome: 'admitted'
  readonly reply: Taken
  /** If `reply.how` is `shadow`, the item that is over its limit. Otherwise the first. */
  readonly item: TakeItem
  /** With `withBalances` and several items: for each, the reply that a take of it alone would have. */
  readonly balances?: readonly Taken[]
}

export interface Denial {
  readonly outcome: 'denied'
  readonly reply: Exceeded
  /** The item that lacks tokens, or is paused or blocked. */
  readonly item: TakeItem
}

/** The take was neither admitted nor denied. */
export interface Failure {
  readonly outcome: 'failed'
  readonly code: ErrorCode
  readonly reply: ReturnType<typeof FAILURE.decode>
}

export type Decision = Admission | Denial | Failure

/** Receives the decisions of takes. `flush` means that no more follow for now. */
export interface TakeRecipient {
  decide(id: number, attempt: number, decision: Decision): void
  flush(): void
}

export function wireCodeOf(decision: Decision): number {
  if (decision.outcome === 'admitted') return OK
  return ERRORS[decision.outcome === 'denied' ? 'QUOTA_EXCEEDED' : decision.code].wire
}

/** The reply in a session. */
export function encodeDecision(decision: Decision): Reply {
  const code = wireCodeOf(decision)
  if (decision.outcome === 'admitted') return { code, fields: TAKEN.encode(decision.reply) }
  return {
    code,
    fields: decision.outcome === 'denied' ? EXCEEDED.encode(decision.reply) : FAILURE.encode(decision.reply),
  }
}
