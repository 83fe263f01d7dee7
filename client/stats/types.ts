/** Public types for `client.stats()` and for the events on the client's diagnostics channels. */

import type { ErrorCode, LossReason } from '@leasehold/protocol/core'

/** A client's counters since it was created, and its current state. */
export interface ClientStats {
  /** Requests started, including the library's own. */
  readonly requests: number
  /** Attempts sent for those requests. */
  readonly attempts: number
  /** Attempts other than the first of their request. */
  readonly retries: number
  /** Requests that the client throttled: failed with `OVERLOADED` without sending, because members reject so many. */
  readonly heldBack: number
  /** Attempts that members rejected, by error code. */
  readonly refusals: Readonly<Partial<Record<ErrorCode, number>>>
  /** Requests that are currently unanswered. */
  readonly inFlight: number
  /** The retry budgets. */
  readonly budgets: {
    /** The retries left for requests. */
    readonly requests: number
    /** The retries left for renewals, which have their own budget. */
    readonly renewals: number
  }
  /** The connections to members. */
  readonly connections: {
    /** The endpoint in use, or null if there is no connection. */
    readonly endpoint: string | null
    /** Connections that completed the handshake. */
    readonly opened: number
    /** Connections that could not be established, or were lost. */
    readonly failed: number
  }
  /** The caches of reads. */
  readonly caches: {
    /** The cache of `get()` with `maxAge`. */
    readonly leases: CacheStats
    /** The cache of `Pool.find()` in isolated pools. */
    readonly shards: CacheStats
  }
}

/** The counters and current size of one cache. */
export interface CacheStats {
  /** Reads that the cache served. */
  readonly hits: number
  /** Reads that it could not serve. */
  readonly misses: number
  /** The entries that it has now. */
  readonly entries: number
}

/** Published on `leasehold:request` when a request ends. */
export interface RequestEvent {
  /** The client's name. */
  readonly client: string
  /** The operation, such as `acquire`, `renew` or `take`. */
  readonly request: string
  /** `ok`, or the error's code. */
  readonly outcome: ErrorCode | 'ok'
  /** The number of attempts sent. 0 if the request was never sent. */
  readonly attempts: number
  /** The total time, including waits for a connection, in queues and between attempts. */
  readonly durationMs: number
}

/** Published on `leasehold:retry` when a retry is sent. */
export interface RetryEvent {
  /** The client's name. */
  readonly client: string
  /** The operation, such as `acquire`, `renew` or `take`. */
  readonly request: string
  /** The number of this attempt: 2 for the first retry. */
  readonly attempt: number
  /** Why the previous attempt failed. */
  readonly reason: ErrorCode
}

/** Published on `leasehold:connection` when a connection opens or fails. It has no async context. */
export interface ConnectionEvent {
  /** The client's name. */
  readonly client: string
  /** The member's address. */
  readonly endpoint: string
  /** Whether the connection has opened or failed. */
  readonly state: 'open' | 'failed'
  /** A human-readable reason for the failure. */
  readonly reason?: string
}

/** Published on `leasehold:lease` when the client acquires a lease, and when that lease ends. */
export interface LeaseChange {
  /** The client's name. */
  readonly client: string
  /** The name of the lease. */
  readonly name: string
  /** The fencing token. */
  readonly token: number
  /** `held`, or why the lease ended. */
  readonly state: 'held' | LossReason
}

/** What the events of acquires and takes have in common. */
export interface OperationEvent {
  /** The client's name. */
  readonly client: string
  /** `denied` if a take returned a refusal, and the error's code if the call threw. */
  readonly outcome: ErrorCode | 'ok' | 'denied'
  /** The time from the call to its result, including any wait. */
  readonly durationMs: number
  /** What the call threw. */
  readonly error?: Error
}

/** Published on `leasehold:acquire` when an acquire of one lease ends. */
export interface AcquireEvent extends OperationEvent {
  /** The name of the lease. */
  readonly name: string
  /** The fencing token, if the lease was acquired. */
  readonly token?: number
}

/** Published on `leasehold:take` when a take ends, even one that needed no request. */
export interface TakeEvent extends OperationEvent {
  /** The method that was called. */
  readonly method: 'tryTake' | 'take' | 'reserve' | 'admit' | 'takeAll'
  /** For `takeAll`, the names joined by commas. */
  readonly quota: string
  /** The rate-limit key, if the take had one. */
  readonly key?: string | undefined
  /** The tokens requested. Absent for `takeAll`. */
  readonly tokens?: number
  /** How it was admitted, as in the result. */
  readonly how?: string
  /** Why it was denied, such as `empty` or `paused`. */
  readonly reason?: string
}

/** The part of a `node:diagnostics_channel` channel that the client uses. */
export interface Channel<Message> {
  /** Whether anything listens. */
  readonly hasSubscribers: boolean
  /** Passes an event to the subscribers. */
  publish(message: Message): void
}

/** The channels on which a client publishes its events. */
export interface Channels {
  /** The channel `leasehold:request`. */
  readonly request: Channel<RequestEvent>
  /** The channel `leasehold:retry`. */
  readonly retry: Channel<RetryEvent>
  /** The channel `leasehold:connection`. */
  readonly connection: Channel<ConnectionEvent>
  /** The channel `leasehold:lease`. */
  readonly lease: Channel<LeaseChange>
  /** The channel `leasehold:acquire`. */
  readonly acquire?: Channel<AcquireEvent>
  /** The channel `leasehold:take`. */
  readonly take?: Channel<TakeEvent>
}
