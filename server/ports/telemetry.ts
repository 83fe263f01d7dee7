/** Counters and events as rooms emit them. In production they go to pino and prom-client (server/http/observability/telemetry.ts), in tests to arrays. */

/** Every gauge there is. Each has its help in server/http/observability/telemetry.ts, or nothing compiles: so none is set that nobody reads. */
export type GaugeName =
  | 'ready'
  | 'leading'
  | 'voters'
  | 'voters_live'
  | 'leases'
  | 'waiters'
  | 'heap_limit_bytes'
  | 'state_bytes'
  | 'state_budget_bytes'
  | 'sessions'
  | 'sessions_in_line'
  | 'cluster_pace'
  | 'apply_lag'
  | 'applied_index'
  | 'quota_admitted_shadow'
  | 'quota_admitted_unavailable'
  | 'quota_key_buckets'
  | 'quota_keys_evicted'
  | 'pool_watches'
  | 'pool_frames_skipped'
  | 'log_entries'
  | 'loop_stall_seconds'
  | 'intake_in_flight'
  | 'intake_limit'
  | 'intake_queue_age_seconds'
  | 'connections'
  | 'disk_free_bytes'
  | 'disk_low'
  | 'certificate_end_seconds'

/** What a batch goes through. */
export type Stage = 'intake' | 'queue' | 'apply' | 'reply'

/**
 * Why a request was not let in, or not executed for its lateness. `busy`: as much was on its way as the member finishes soon. `share`: the
 * same, and most of it was this client's. `deadline`: its time was over, or would have been. `disk`: disks are nearly full. `bound`: a limit that
 * does not depend on load. `stopping`: the member shuts down.
 */
export type RefusalCause = 'busy' | 'share' | 'deadline' | 'disk' | 'bound' | 'stopping'

/**
 * Why a connection was turned away: too many of them, or too many sessions. `slow`: it was closed, since nobody read what it was sent.
 * `credential`: a session or a request showed a wrong one.
 */
export type ConnectionRefusal = 'connections' | 'sessions' | 'slow' | 'credential'

export interface Telemetry {
  /** A process-wide fact worth a line: start, recovery, shutdown, refusal. */
  log(level: 'debug' | 'info' | 'warn' | 'error', event: string, fields?: Readonly<Record<string, unknown>>): void
  /** One finished unit of work of a client. Called once per request: keep it cheap. */
  request(op: string, outcome: string, reason: string): void
  /** So many requests have come: once per frame, before any of them is judged. Each ends in `request`, whatever becomes of it. */
  received(count: number): void
  /** The front door has refused a request; `request` is told, too. Called once per refusal: keep it cheap. */
  refused(workClass: string, cause: RefusalCause): void
  connectionRefused(reason: ConnectionRefusal): void
  /** Seconds that a stage took. Once per batch, not per command. */
  stage(stage: Stage, seconds: number): void
  gauge(name: GaugeName, value: number): void
  /** One flush: its duration, and how many commands it made durable. */
  flush(seconds: number, commands: number): void
}

/** Drops everything. */
export const silent: Telemetry = {
  log() {},
  request() {},
  received() {},
  refused() {},
  connectionRefused() {},
  stage() {},
  gauge() {},
  flush() {},
}
