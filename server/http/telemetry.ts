/**
 * Telemetry as production has it: counts for prom-client, lines for pino. Requests are counted in plain maps and handed
 * to prom-client when somebody scrapes, because they come by the hundred thousand. Must never throw into its caller.
 */
import type { Logger } from 'pino'
import { Counter, Gauge, Histogram, Registry } from 'prom-client'
import type { ConnectionRefusal, GaugeName, RefusalCause, Stage, Telemetry } from '../ports/index.js'

/** What /metrics serves. */
export interface MetricsSource {
  readonly contentType: string
  /** The exposition, as text. */
  text(): Promise<string>
}

const STAGE_SECONDS = [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1, 5]
const FLUSH_COMMANDS = [1, 4, 16, 64, 256, 1_024, 4_096, 16_384]

/** With their help. */
const GAUGES: Readonly<Record<GaugeName, string>> = {
  ready: '1 while this member serves, as /readyz says it',
  leading: '1 at the member that leads',
  leases: 'Live leases in the applied state',
  waiters: 'Acquires that stand in a queue',
  sessions: 'Open sessions',
  sessions_in_line: 'Clients that wait for a session, since many came at once',
  cluster_pace: "Cluster time against this member's clock, over the last minute: 1 where all is well",
  apply_lag: 'Log entries that are committed and not yet applied',
  applied_index: 'The last log entry that was applied here: a member that lags is behind the others',
  quota_admitted_shadow: 'Requests admitted without tokens by shadow quotas, since the start',
  quota_admitted_unavailable: 'Requests admitted because nobody could say, since the start',
  quota_key_buckets: 'Keys of quotas that have a bucket, at the member that leads',
  quota_keys_evicted: 'Buckets of keys that made way for others before they were full, since the start',
  pool_watches: 'Watches of pools by clients',
  pool_frames_skipped:
    'Times that the map or the states of a pool were not sent to a client that had not read the last ones, since the start',
  log_entries: 'Log entries that are kept for members that fall behind',
  loop_stall_seconds: 'The longest time that the event loop stood still since the reading before',
  intake_in_flight: 'Changes that are on their way through the log',
  intake_limit: 'Changes that the front door lets be on their way at a time',
  intake_queue_age_seconds: 'How long changes wait for others: even the quickest of the last ones did',
  connections: 'Open connections of clients, sessions among them',
  certificate_end_seconds: 'Earliest expiry in the certificate chains in use, CAs included, since 1970; 0 without TLS',
  disk_free_bytes: 'Room on the disk of the data directory',
  disk_low: '1 while so little room is left that this member is not ready',
}

export class ServerTelemetry implements Telemetry, MetricsSource {
  readonly #logger: Logger
  readonly #registry = new Registry()
  /** op, then outcome, then reason. All three are from small closed sets. */
  readonly #requests = new Map<string, Map<string, Map<string, number>>>()
  /** Class, then cause. */
  readonly #refusals = new Map<string, Map<string, number>>()
  #received = 0
  readonly #connectionsRefused: Counter<'reason'>
  readonly #stages: Histogram<'stage'>
  readonly #flushSeconds: Histogram
  readonly #flushCommands: Histogram
  readonly #gauges = new Map<string, Gauge>()
  readonly #beforeReading: (() => void)[] = []

  constructor(logger: Logger) {
    this.#logger = logger
    const registers = [this.#registry]
    const requests: Counter<'op' | 'outcome' | 'reason'> = new Counter({
      name: 'leasehold_requests_total',
      help: 'Finished requests by operation, outcome and reason',
      labelNames: ['op', 'outcome', 'reason'],
      registers,
      collect: () => this.#collect(requests),
    })
    const received: Counter = new Counter({
      name: 'leasehold_requests_received_total',
      help: 'Requests that came; with nothing in flight, as many as have finished',
      registers,
      collect: () => {
        received.reset()
        received.inc(this.#received)
      },
    })
    const refusals: Counter<'class' | 'cause'> = new Counter({
      name: 'leasehold_refusals_total',
      help: 'Requests that the front door refused, by how urgent they were and by cause',
      labelNames: ['class', 'cause'],
      registers,
      collect: () => this.#collectRefusals(refusals),
    })
    this.#connectionsRefused = new Counter({
      name: 'leasehold_connections_refused_total',
      help: 'Connections that were turned away, or closed for not reading, by reason',
      labelNames: ['reason'],
      registers,
    })
    this.#stages = new Histogram({
      name: 'leasehold_stage_seconds',
      help: 'Time in a stage, one observation a batch',
      labelNames: ['stage'],
      buckets: STAGE_SECONDS,
      registers,
    })
    this.#flushSeconds = new Histogram({
      name: 'leasehold_flush_seconds',
      help: 'Time of one synced write',
      buckets: STAGE_SECONDS,
      registers,
    })
    this.#flushCommands = new Histogram({
      name: 'leasehold_flush_commands',
      help: 'Commands made durable by one synced write',
      buckets: FLUSH_COMMANDS,
      registers,
    })
    for (const [name, help] of Object.entries(GAUGES))
      this.#gauges.set(name, new Gauge({ name: `leasehold_${name}`, help, registers }))
  }

  get contentType(): string {
    return this.#registry.contentType
  }

  /** Runs `task` before each reading, to set gauges that are only known then. */
  beforeReading(task: () => void): void {
    this.#beforeReading.push(task)
  }

  text(): Promise<string> {
    for (const task of this.#beforeReading) task()
    return this.#registry.metrics()
  }

  log(level: 'debug' | 'info' | 'warn' | 'error', event: string, fields: Readonly<Record<string, unknown>> = {}): void {
    this.#logger[level]({ event, ...fields })
  }

  request(op: string, outcome: string, reason: string): void {
    const reasons = within(within(this.#requests, op), outcome)
    reasons.set(reason, (reasons.get(reason) ?? 0) + 1)
  }

  received(count: number): void {
    this.#received += count
  }

  refused(workClass: string, cause: RefusalCause): void {
    const causes = within(this.#refusals, workClass)
    causes.set(cause, (causes.get(cause) ?? 0) + 1)
  }

  connectionRefused(reason: ConnectionRefusal): void {
    this.#connectionsRefused.inc({ reason })
  }

  stage(stage: Stage, seconds: number): void {
    this.#stages.observe({ stage }, seconds)
  }

  gauge(name: GaugeName, value: number): void {
    this.#gauges.get(name)?.set(value)
  }

  flush(seconds: number, commands: number): void {
    this.#flushSeconds.observe(seconds)
    this.#flushCommands.observe(commands)
  }

  #collect(counter: Counter<'op' | 'outcome' | 'reason'>): void {
    counter.reset()
    for (const [op, outcomes] of this.#requests)
      for (const [outcome, reasons] of outcomes)
        for (const [reason, count] of reasons) counter.inc({ op, outcome, reason }, count)
  }

  #collectRefusals(counter: Counter<'class' | 'cause'>): void {
    counter.reset()
    for (const [workClass, causes] of this.#refusals)
      for (const [cause, count] of causes) counter.inc({ class: workClass, cause }, count)
  }
}

/** The map behind `key`, made where there is none. */
function within<Value>(all: Map<string, Map<string, Value>>, key: string): Map<string, Value> {
  let found = all.get(key)
  if (found === undefined) {
    found = new Map()
    all.set(key, found)
  }
  return found
}

/** What a logger must redact: credentials travel in these. For pino's `redact`. */
export const REDACTED = ['credential', 'authorization', '*.credential', '*.authorization', '*.cookie'] as const
