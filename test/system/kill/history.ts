/** The history that a kill test records: every request with its outcome, every read, and the final events. */
import type { ChainedEvent } from '@leasehold/protocol'

export type KillOp = 'acquire' | 'renew' | 'release' | 'transfer'

export interface RecordedRequest {
  readonly op: KillOp
  readonly name: string
  readonly holder: string
  /** Set for renew, release and transfer. */
  readonly token: number | null
  /** Set for transfer. */
  readonly to: string | null
  /** Set for an acquire that shares its lease. */
  readonly slots?: number
  /** When the first attempt was sent, on the test's monotonic clock. */
  readonly firstSentMs: number
  /** When the last attempt was sent. */
  readonly sentMs: number
  /** Null if the outcome is unknown. */
  readonly answeredMs: number | null
  readonly outcome: Outcome | null
}

/** `slot` is set only for a shared grant or offer. */
export type Outcome =
  | { readonly kind: 'granted'; readonly token: number; readonly remainingMs: number; readonly slot?: number }
  | { readonly kind: 'offered'; readonly token: number; readonly slot?: number }
  | { readonly kind: 'ended' }
  | { readonly kind: 'lost'; readonly token: number; readonly reason: string }
  | { readonly kind: 'rejected'; readonly code: string }

/** A read of one lease. `token` is null if the lease was free. */
export interface RecordedRead {
  readonly name: string
  readonly token: number | null
  /** The tokens of the holders after the oldest. */
  readonly others?: readonly number[]
  readonly sentMs: number
  readonly answeredMs: number
}

export interface KillHistory {
  readonly requests: readonly RecordedRequest[]
  readonly reads: readonly RecordedRead[]
  /** The server's complete event history. */
  readonly events: readonly ChainedEvent[]
}
