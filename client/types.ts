/**
 * Public option and result types for the client and for leases. A `Duration` is a number of milliseconds, or a string
 * such as '250ms', '10s', '1.5m', '2h' or '7d'.
 */

import type { ChainedEvent, CriticalityName, Duration } from '@leasehold/protocol'

/** Options of `createClient()` and `createLeaseClient()`. */
export interface CreateClientOptions extends Omit<ClientOptions, 'endpoints'> {
  /**
   * The addresses of 1 to 16 members, such as `'http://127.0.0.1:7420'` or, behind a proxy,
   * `'https://example.com/leasehold'`. The client does not follow redirects.
   *
   * Without this option, the client reads `LEASEHOLD_URL`, `LEASEHOLD_CREDENTIAL` and the CLI's other environment
   * variables for the options that are not given. With it, the client reads none of them, so that a credential never
   * goes to another cluster. An explicit `undefined` throws if `LEASEHOLD_URL` is not set.
   * @defaultValue the comma-separated `LEASEHOLD_URL`, or else `['http://127.0.0.1:7420']`
   */
  readonly endpoints?: readonly string[] | undefined
}

/** The options of a client with explicit endpoints. It reads no environment variable. */
export interface ClientOptions {
  /**
   * The addresses of 1 to 16 members, such as `'http://127.0.0.1:7420'`. Behind a proxy, an address may have a path
   * prefix, as in `'https://example.com/leasehold'`.
   */
  readonly endpoints: readonly string[]
  /**
   * The client's name. If authentication is disabled, it is the principal of the client's requests, in the history and
   * for per-principal limits.
   * @defaultValue the host name
   */
  readonly name?: string | undefined
  /**
   * The holder name for acquires that do not set their own. Set it if other holders should `transfer` to this client.
   * @defaultValue `name` plus eight random hex digits, which tells apart the processes of one service
   */
  readonly holder?: string | undefined
  /**
   * Whether the cluster records the messages of errors that jobs, leaders and partitions throw, besides their class and
   * code. Everyone who may read the lease sees them, so set it only if they contain no secrets.
   * @defaultValue `false`
   */
  readonly recordErrorMessages?: boolean | undefined
  /** An API key or JWT. A cluster with authentication disabled ignores it. */
  readonly credential?: string | undefined
  /**
   * A file that contains the credential. It is read for each connection, so it can be replaced at any time. While it is
   * missing or truncated, the previous credential applies.
   */
  readonly credentialFile?: string | undefined
  /**
   * The fraction subtracted from every grant's validity to allow for clock rate differences (protocol/spec/time.md). At
   * least 0.015, and below 0.5. The default covers a clock that chrony slews at its default rate.
   * @defaultValue `0.1`
   */
  readonly drift?: number | undefined
  /**
   * The time limit for a request, including its retries: 1 ms to 1 hour. For an acquire, it is added to `wait`.
   * After a stall of this process's event loop, a request gets back the time that it had left, up to 1 s.
   * @defaultValue `'10s'`
   */
  readonly timeout?: Duration | undefined
  /**
   * An attempt that gets no reply within this time is retried: 50 ms to 1 minute. The time then doubles, up to 4x,
   * except for renewals.
   * @defaultValue `'2s'`
   */
  readonly attemptTimeout?: Duration | undefined
  /**
   * The retry budget and backoff (protocol/spec/overload.md). With `false`, a request fails on its first rejection.
   * Renewals, releases and queued acquires are still retried.
   */
  readonly retries?: RetryOptions | false | undefined
  /**
   * The criticality of requests that do not set their own. Under overload, members drop `sheddable` requests first and
   * `critical` requests last.
   * @defaultValue `'default'`
   */
  readonly criticality?: CriticalityName | undefined
  /**
   * Whether `get()` and `Pool.find()` may use cached results.
   * @defaultValue `true`
   */
  readonly cache?: boolean | undefined
  /**
   * Whether a client that keeps acquiring leases or taking from keys moves to the leader. That saves each request a
   * round trip between members. It needs the leader's `--advertise` URL among the `endpoints`. The client stays on its
   * member if it uses shared quotas, pools or watches, or has a queued request. It also stays if the leader is slower
   * to reach, or if a request was recently rejected as `OVERLOADED`.
   * @defaultValue `true`
   */
  readonly preferLeader?: boolean | undefined
  /** The CA, client certificate and server name for `https://` endpoints. */
  readonly tls?: TlsOptions | undefined
}

/** `ca`, `cert` and `key` are each a path, or PEM content. Files are read again when the client connects. */
export interface TlsOptions {
  /**
   * The CA certificates to trust.
   * @defaultValue Node's built-in CAs
   */
  readonly ca?: string | Uint8Array | undefined
  /** The client certificate, for members that require one. Needs `key`. */
  readonly cert?: string | Uint8Array | undefined
  /** The private key of `cert`. */
  readonly key?: string | Uint8Array | undefined
  /**
   * The DNS name that every member's certificate must cover, also sent as SNI. Set it to connect by IP address or
   * through a tunnel.
   * @defaultValue the host of each endpoint
   */
  readonly servername?: string | undefined
}

/** A retry budget keeps retries from overwhelming a struggling cluster. Each retry costs 1; successes refill it. */
export interface RetryOptions {
  /**
   * The initial budget: 0 to `max`.
   * @defaultValue `10`, or `max` if that is lower
   */
  readonly start?: number | undefined
  /**
   * The largest budget that can accumulate: 1 to 1000.
   * @defaultValue `50`
   */
  readonly max?: number | undefined
  /**
   * What each answered request adds to the budget: 0 to 1.
   * @defaultValue `0.1`
   */
  readonly perSuccess?: number | undefined
  /**
   * The upper bound of the backoff before the first retry: 1 ms to `pauseMax`. It doubles with each retry.
   * @defaultValue `'50ms'`, or `pauseMax` if that is lower
   */
  readonly pause?: Duration | undefined
  /**
   * The longest backoff, unless the member asks for more: 1 ms to 1 minute.
   * @defaultValue `'2s'`
   */
  readonly pauseMax?: Duration | undefined
}

/**
 * Options of every method that waits for the cluster. A lease's `ensure()` and `renew()`, and `watch()`, accept only
 * `signal`.
 */
export interface WaitOptions {
  /** Aborting it makes the method throw `ABORTED`. */
  readonly signal?: AbortSignal | undefined
  /**
   * The time limit for this call, including its retries.
   * @defaultValue the client's `timeout`
   */
  readonly timeout?: Duration | undefined
  /**
   * Under overload, members drop `sheddable` requests first and `critical` requests last.
   * @defaultValue the client's `criticality`
   */
  readonly criticality?: CriticalityName | undefined
}

/** Options of `updateQuota()` and `updatePool()`. */
export interface UpdateOptions extends WaitOptions {
  /**
   * Applies the update only to this version, and throws `VERSION_CHANGED` otherwise.
   * @defaultValue after a concurrent change, the update is applied to the new version
   */
  readonly ifVersion?: number | undefined
}

/** Options of `tryAcquire()`. */
export interface TryAcquireOptions extends WaitOptions {
  /**
   * How long the grant lasts after each renewal, and so how soon a crash is noticed: 100 ms to 1 day.
   * @defaultValue `'10s'`
   */
  readonly ttl?: Duration | undefined
  /**
   * The holder name for this lease.
   * @defaultValue the client's `holder`
   */
  readonly holder?: string | undefined
  /**
   * How long the lease stays unavailable after it expires or is revoked: up to 1 hour. A number that looks like
   * seconds, such as 60, is refused: write `'1m'`.
   * @defaultValue `0`
   */
  readonly lockDelay?: Duration | undefined
  /** Up to 1 KiB of data that readers of the lease see, such as the holder's address. */
  readonly meta?: string | undefined
  /**
   * The most holders that may share the lease with this grant, itself included: 1 to 10,000. A grant is made only if
   * the number of holders stays within the `slots` of every one of them, so 1 is exclusive.
   * @defaultValue `1`
   */
  readonly slots?: number | undefined
}

/** Options of `acquire()` and `acquireAll()`. */
export interface AcquireOptions extends TryAcquireOptions {
  /**
   * How long to wait in the queue if the lease is held: up to 1 hour, or `Infinity`, which also outlasts outages.
   * @defaultValue `0`
   */
  readonly wait?: Duration | undefined
  /**
   * The priority in the queue: -1000 to 1000. Higher values are served first.
   * @defaultValue `0`
   */
  readonly priority?: number | undefined
}

/** Options of `Lease.run()` and `LeaseGroup.run()`. */
export interface RunOptions {
  /**
   * The longest that the work may take: 1 ms to 365 days. Until the work ends or this time has passed, the client
   * renews the lease on a timer. Then it aborts the work's signal, the call rejects, and the lease expires within one
   * TTL. If the call around `run()` states its own `renewFor`, renewals do not go beyond that. A number that looks like
   * seconds, such as 600 or 3600, is refused: write `'10m'`.
   * @defaultValue `run()` starts no timer of its own
   */
  readonly renewFor?: Duration | undefined
}

/** How a call that runs work renews its lease. By default, a timer renews it while the work runs. */
export interface RenewalOptions {
  /** The longest that the work may take: see {@link RunOptions.renewFor}. */
  readonly renewFor?: Duration | undefined
  /**
   * Starts no timer: while the work runs, only `ensure()`, `renew()` and a `run()` with `renewFor` renew the lease.
   * Hung work then loses it after one TTL. It cannot be combined with `renewFor`. A lease from `acquire()`,
   * `tryAcquire()` or `acquireAll()` always behaves this way, and those methods refuse the option.
   * @defaultValue `false`
   */
  readonly renewOnUse?: boolean | undefined
}

/** Options of `withLease()` and `withLeases()`. */
export interface WithLeaseOptions extends AcquireOptions, RenewalOptions {
  /**
   * The longest that the work may take: 1 ms to 365 days. Until the work ends or this time has passed, the client renews
   * the lease on a timer. Then it aborts the work's signal, the call rejects, and the lease expires within one TTL. A
   * number that looks like seconds, such as 600 or 3600, is refused: write `'10m'`.
   * @defaultValue `'1h'`, or `ttl` if that is longer, counted from the work's last `ensure()` or `renew()`
   */
  readonly renewFor?: Duration | undefined
}

/** Options of `Lease.handover()`. */
export interface HandoverOptions extends WaitOptions {
  /**
   * How long to wait for the work in flight: up to 1 hour.
   * @defaultValue `'10s'`
   */
  readonly drain?: Duration | undefined
  /** Transfers the lease to the acquire waiting under this holder name, instead of releasing it. */
  readonly to?: string | undefined
}

/** Options of `close()`. */
export interface CloseOptions {
  /**
   * Releases each of the client's leases once the work under it has stopped.
   * @defaultValue `false`
   */
  readonly release?: boolean | undefined
  /**
   * Stops the client's loops, and lets other work run for at most this long: 0 to 1 day. It implies `release`, which can
   * take another 2 s, so choose a few seconds less than the platform's grace period.
   * @defaultValue no drain
   */
  readonly drain?: Duration | undefined
  /**
   * Other work that needs the client, such as the promise of closing an HTTP server. The drain lasts until it has settled,
   * but no longer than `drain`. A rejection causes a warning.
   */
  readonly waitFor?: PromiseLike<unknown> | undefined
}

/**
 * What a leader's work returns: `'again'` to be called again, or `'stop'` to step down. Any other result fails the round,
 * as an error does.
 */
export type LeadDecision = 'again' | 'stop'

/** One holder of a lease. */
export interface HolderInfo {
  /** The holder name. */
  readonly holder: string
  /** The fencing token. */
  readonly token: number
  /** The slot that the grant occupies, from 0. */
  readonly slot: number
  /** The holder's `slots` option. */
  readonly slots: number
  /** How long the grant lasts after each renewal. */
  readonly ttlMs: number
  /** Time until the grant expires if it is not renewed. */
  readonly remainingMs: number
  /** As in {@link LeaseInfo.state}. */
  readonly state: 'held' | 'offered' | 'delayed'
  /** The holder's `meta` option. */
  readonly meta: string | null
}

/** A lease as `get()` and `list()` return it. The fields of a single grant describe the oldest holder. */
export interface LeaseInfo {
  /** The name of the lease. */
  readonly name: string
  /** The holder name. */
  readonly holder: string
  /** The fencing token. */
  readonly token: number
  /** How long the grant lasts after each renewal. */
  readonly ttlMs: number
  /** Time until the grant expires unless it is renewed. The age of the result has already been subtracted. */
  readonly remainingMs: number
  /** `offered`: the next waiter has not claimed it yet. `delayed`: it is in its lock-delay. */
  readonly state: 'held' | 'offered' | 'delayed'
  /** The number of acquires in its queue. */
  readonly waiters: number
  /** The holder's `meta` option. */
  readonly meta: string | null
  /** The holders, oldest first: up to 1,000 from `get()`, and only the oldest from `list()`. */
  readonly holders: readonly HolderInfo[]
  /** The number of holders, including offers and lock-delays. */
  readonly holderCount: number
}

/** Options of `revoke()`. */
export interface RevokeOptions extends WaitOptions {
  /** Ends only the grant with this fencing token. Without it, every holder's grant ends. */
  readonly token?: number | undefined
}

/** Options of `get()`. */
export interface GetOptions extends WaitOptions {
  /** Reads only the holder with this fencing token, or null if its grant has ended. Such a read is never cached. */
  readonly token?: number | undefined
  /**
   * Accepts a cached result up to this age. With 0, every call reads from the cluster.
   * @defaultValue `0`
   */
  readonly maxAge?: Duration | undefined
  /**
   * If the cluster is unavailable, accepts a cached result that exceeds `maxAge` by up to this much.
   * @defaultValue `0`
   */
  readonly maxStale?: Duration | undefined
}

/** Options of `list()`. */
export interface ListOptions extends WaitOptions {
  /** Lists only leases whose names start with this. */
  readonly prefix?: string | undefined
  /** The `next` of the previous page. */
  readonly after?: string | undefined
  /**
   * Returns one page of at most this many entries: 1 to 1000.
   * @defaultValue all of them, read in pages, each within `timeout`
   */
  readonly limit?: number | undefined
}

/** The result of `list()`: everything, or with `limit` one page. */
export interface LeasePage {
  /** The leases, ordered by name. */
  readonly leases: readonly LeaseInfo[]
  /** Pass this as `after` to get the next page. Null on the last page. */
  readonly next: string | null
}

/** Options of `watch()`. */
export interface WatchOptions {
  /** Watches only leases whose names start with this. */
  readonly prefix?: string | undefined
  /** The cursor of the last event seen. Without it, the watch starts with the next change. */
  readonly after?: string | undefined
  /**
   * Includes events of pools, workers and isolated shards.
   * @defaultValue `false`
   */
  readonly pools?: boolean | undefined
  /** Aborting it ends the watch with `ABORTED`. */
  readonly signal?: AbortSignal | undefined
}

/** An event from `watch()`. */
export interface LeaseEvent extends ChainedEvent {
  /** Pass this as `after` to resume after this event. */
  readonly cursor: string
}

/** Options of `history()`. */
export interface HistoryOptions extends WaitOptions {
  /** Returns only events of this lease. */
  readonly name?: string | undefined
  /** Returns only events of leases whose names start with this. */
  readonly prefix?: string | undefined
  /** The cursor to start after. Without it, reading starts at the oldest retained event. */
  readonly after?: string | undefined
  /**
   * The page size: 1 to 1000.
   * @defaultValue `100`
   */
  readonly limit?: number | undefined
  /**
   * Includes events of pools, workers and isolated shards.
   * @defaultValue `false`
   */
  readonly pools?: boolean | undefined
}

/** One page of `history()`. It can be short, or even empty, without being the last. */
export interface HistoryPage {
  /** The events, oldest first. */
  readonly events: readonly ChainedEvent[]
  /** Pass this as `after` to get the next page. Null at the current end of the history. */
  readonly next: string | null
}
