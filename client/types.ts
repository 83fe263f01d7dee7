/** The shapes of the library's surface. Durations are milliseconds, or texts such as '250ms', '10s', '1.5m', '2h', '7d'. */

import type { ChainedEvent, CriticalityName, Duration } from '@leasehold/protocol'

export interface ClientOptions {
  /** The members' addresses, such as 'http://127.0.0.1:7420': one at least, 16 at most. */
  readonly endpoints: readonly string[]
  /** What the client is called. While access is off, it is the principal of its requests, in the audit and for the bounds. By default the machine's name. */
  readonly name?: string | undefined
  /**
   * Under which name leases are held, unless an acquire says otherwise. By default the client's name and eight random
   * digits, so that two processes of one service can be told apart; set it where others shall `transfer` to it.
   */
  readonly holder?: string | undefined
  /** A key or a token, for clusters whose access is on. Others pass over it. */
  readonly credential?: string | undefined
  /** The same out of a file, which is read again for each connection: so it can be replaced while the client runs. */
  readonly credentialFile?: string | undefined
  /** Taken off every grant for clocks that run at different rates: 0.015 (the default) or more. */
  readonly drift?: number | undefined
  /** How long a request may take that does not wait, all its attempts together. 10 s by default. */
  readonly timeout?: Duration | undefined
  /** An attempt without an answer for so long is made again. 2 s by default; 50 ms to 1 minute. */
  readonly attemptTimeout?: Duration | undefined
  /** How requests are tried again. False: they are not, and their callers hear of the first refusal. */
  readonly retries?: RetryOptions | false | undefined
  /** How much its requests would be missed where a member cannot serve all: `default`, unless a request says otherwise. */
  readonly criticality?: CriticalityName | undefined
  /** False: whatever may be answered from a cache is asked each time. True by default. */
  readonly cache?: boolean | undefined
  /** For members that speak TLS (https://): whom to trust, and who this client is. */
  readonly tls?: TlsOptions | undefined
}

/** Each is a path, or the text or the bytes of such a file in PEM form. Files are read again when they have changed. */
export interface TlsOptions {
  /** The authorities whose members are trusted. By default those that Node knows. */
  readonly ca?: string | Uint8Array | undefined
  /** This client's own certificate, where members ask for one; and its key. */
  readonly cert?: string | Uint8Array | undefined
  readonly key?: string | Uint8Array | undefined
}

/** A budget keeps a sick cluster from being buried by those who mean well: each retry takes one of it, and each success adds a little. */
export interface RetryOptions {
  /** Retries at the beginning: 10 by default, 0 to 1000. */
  readonly start?: number | undefined
  /** Retries that can be saved up: 50 by default, 1 to 1000. */
  readonly max?: number | undefined
  /** What a request that was answered adds: 0.1 by default, 0 to 1. */
  readonly perSuccess?: number | undefined
  /** The pause before the first retry is up to so long, and doubles with each further one. 50 ms by default; 1 ms at least. */
  readonly pause?: Duration | undefined
  /** No pause is longer, unless the member asks for that. 2 s by default; 1 minute at most. */
  readonly pauseMax?: Duration | undefined
}

/** Everything that waits can be told to stop: it then throws ABORTED. */
export interface WaitOptions {
  readonly signal?: AbortSignal | undefined
  /** Instead of the client's timeout. */
  readonly timeout?: Duration | undefined
  /** Instead of the client's: where a member cannot serve all, it lets the `sheddable` go first, and the `critical` last. */
  readonly criticality?: CriticalityName | undefined
}

export interface TryAcquireOptions extends WaitOptions {
  /** How long the grant lasts after each renewal. 10 s by default; 100 ms to 1 day. */
  readonly ttl?: Duration | undefined
  /** Instead of the client's holder name. */
  readonly holder?: string | undefined
  /** After an unclean end (expired, revoked) nobody may have the name for this long. */
  readonly lockDelay?: Duration | undefined
  /** Up to 1 KiB that travels with the grant: an address, say. */
  readonly meta?: string | undefined
}

export interface AcquireOptions extends TryAcquireOptions {
  /** How long to wait in the queue where somebody else has it. 0 by default; 1 hour at most. */
  readonly wait?: Duration | undefined
  /** -1000 to 1000; higher ones are served first. 0 by default. */
  readonly priority?: number | undefined
}

export interface HandoverOptions extends WaitOptions {
  /** How long to wait for the work in flight. 10 s by default. */
  readonly drain?: Duration | undefined
  /** Hand over to the one who waits under this holder name, instead of releasing to whoever is next. */
  readonly to?: string | undefined
}

export interface CloseOptions {
  /** Gives back every lease that this client holds, once the work under it has stopped. False by default: they may be in use. */
  readonly release?: boolean | undefined
}

/** What a leader's work wants next: to be called again, or to step down. */
export type LeadDecision = 'again' | 'stop'

/** A lease as readers see it. */
export interface LeaseInfo {
  readonly name: string
  readonly holder: string
  readonly token: number
  readonly ttlMs: number
  /** As of the answer; less the answer's age where it comes from the cache. */
  readonly remainingMs: number
  /** `offered`: nobody has it yet. `delayed`: nobody may have it yet. */
  readonly state: 'held' | 'offered' | 'delayed'
  readonly waiters: number
  readonly meta: string | null
}

export interface GetOptions extends WaitOptions {
  /** An answer that is no older may come from this process. 0 by default: always ask. */
  readonly maxAge?: Duration | undefined
  /** Where the cluster cannot be asked, an answer older than maxAge by no more than this will do. 0 by default. */
  readonly maxStale?: Duration | undefined
}

export interface ListOptions extends WaitOptions {
  readonly prefix?: string | undefined
  /** The last name of the page before. */
  readonly after?: string | undefined
  /** Leases a page: 1 to 1000, 100 by default. */
  readonly limit?: number | undefined
}

export interface LeasePage {
  readonly leases: readonly LeaseInfo[]
  /** Where the next page starts (pass as `after`), or null at the end. */
  readonly next: string | null
}

export interface WatchOptions {
  readonly prefix?: string | undefined
  /** The cursor of the last event that was seen. Without it, the watch begins now. */
  readonly after?: string | undefined
  /** With what happens to pools, their workers, and the shards that are kept. False by default; members of 0.1.0 refuse it. */
  readonly pools?: boolean | undefined
  readonly signal?: AbortSignal | undefined
}

/** A change of a lease, and the cursor to go on from. */
export interface LeaseEvent extends ChainedEvent {
  readonly cursor: string
}

export interface HistoryOptions extends WaitOptions {
  /** Only of this lease. */
  readonly name?: string | undefined
  /** Only of leases whose name begins so. */
  readonly prefix?: string | undefined
  readonly after?: string | undefined
  /** Events a page: 1 to 1000, 100 by default. */
  readonly limit?: number | undefined
  /** With events of pools, as in WatchOptions. */
  readonly pools?: boolean | undefined
}

export interface HistoryPage {
  readonly events: readonly ChainedEvent[]
  /** Where the next page starts (pass as `after`), or null at the end of what is there now. A page may be short, even empty. */
  readonly next: string | null
}
