/** The shapes of what a client tells of itself: its numbers, and the messages on its channels. */

import type { ErrorCode, LossReason } from '@leasehold/protocol/core'

/** What a client has done since it was made, and what it does now. */
export interface ClientStats {
  /** Requests that were handed in, and attempts that were sent for them. `retries`: of these attempts, all but the first of each. */
  readonly requests: number
  readonly attempts: number
  readonly retries: number
  /** Answered by the client itself, with OVERLOADED, because members refuse most of what it asks. */
  readonly heldBack: number
  /** Attempts that members refused, by the code of the error. */
  readonly refusals: Readonly<Partial<Record<ErrorCode, number>>>
  /** Requests without an answer so far. */
  readonly inFlight: number
  /** Retries that are left now: of requests, and of renewals. */
  readonly budgets: { readonly requests: number; readonly renewals: number }
  readonly connections: {
    /** The member that is used; null where there is no connection. */
    readonly endpoint: string | null
    readonly opened: number
    /** That broke, or never came about. */
    readonly failed: number
  }
  readonly caches: {
    /** Of `get` with `maxAge`. */
    readonly leases: CacheStats
    /** Of `find` in isolated pools. */
    readonly shards: CacheStats
  }
}

export interface CacheStats {
  readonly hits: number
  readonly misses: number
  readonly entries: number
}

/** On `leasehold:request`: a request has come to its end. */
export interface RequestEvent {
  readonly client: string
  /** `acquire`, `renew`, `take` ... */
  readonly request: string
  readonly outcome: ErrorCode | 'ok'
  /** 0: it was never sent. */
  readonly attempts: number
  /** Since the caller asked, with all waiting: for a member, for its turn, between attempts. */
  readonly durationMs: number
}

/** On `leasehold:retry`: another attempt is sent. */
export interface RetryEvent {
  readonly client: string
  readonly request: string
  readonly attempt: number
  /** Why the last one did not do. */
  readonly reason: ErrorCode
}

/** On `leasehold:connection`. */
export interface ConnectionEvent {
  readonly client: string
  readonly endpoint: string
  readonly state: 'open' | 'failed'
  /** Why it failed, for people. */
  readonly reason?: string
}

/** On `leasehold:lease`: this client holds a lease, or has it no more, and why. */
export interface LeaseChange {
  readonly client: string
  readonly name: string
  readonly token: number
  readonly state: 'held' | LossReason
}

/** As `node:diagnostics_channel` has them. */
export interface Channel<Message> {
  readonly hasSubscribers: boolean
  publish(message: Message): void
}

export interface Channels {
  readonly request: Channel<RequestEvent>
  readonly retry: Channel<RetryEvent>
  readonly connection: Channel<ConnectionEvent>
  readonly lease: Channel<LeaseChange>
}
