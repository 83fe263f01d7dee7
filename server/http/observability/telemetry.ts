/**
 * Telemetry as production has it: counts for prom-client, lines for pino. Requests are counted in plain maps and handed
 * to prom-client when somebody scrapes, because they come by the hundred thousand. Must never throw into its caller.
 */
import { CLASS, ERRORS, type LossReason, OP } from '@leasehold/protocol'
import type { Logger } from 'pino'
import { Counter, Gauge, Histogram, Registry } from 'prom-client'
import type { ConnectionRefusal, GaugeName, RefusalCause, Stage, Telemetry } from '../../ports/index.js'
import type { PoolMetrics } from './pool-metrics.js'
import { registerProcessMetrics } from './process-metrics.js'

/** Values that are read from the replica for one scrape, and are not plain gauges. */
export interface ClusterMetrics {
  readonly leaderChanges: number
  readonly pools: readonly PoolMetrics[]
}

/** What /metrics serves. */
export interface MetricsSource {
  readonly contentType: string
  /** The exposition, as text. */
  text(cluster?: ClusterMetrics): Promise<string>
}

const STAGE_SECONDS = [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1, 5]
const FLUSH_COMMANDS = [1, 4, 16, 64, 256, 1_024, 4_096, 16_384]

/** All members of a union: the compiler rejects a call that leaves one out. */
const valuesOf = <Value extends string>(all: Record<Value, 0>) => Object.keys(all) as Value[]

const STAGES = valuesOf<Stage>({ intake: 0, queue: 0, apply: 0, reply: 0 })
const REFUSAL_CAUSES = valuesOf<RefusalCause>({ busy: 0, share: 0, deadline: 0, disk: 0, bound: 0, stopping: 0 })
const CONNECTION_REFUSALS = valuesOf<ConnectionRefusal>({ connections: 0, sessions: 0, slow: 0, credential: 0 })
const LOSS_REASONS = valuesOf<Exclude<LossReason, 'suspended' | 'unreachable'>>({
  expired: 0,
  released: 0,
  revoked: 0,
  transferred: 0,
  superseded: 0,
  deleted: 0,
  unknown: 0,
})

/** With their help. */
const GAUGES: Readonly<Record<GaugeName, string>> = {
  ready: '1 while this member serves, as /readyz says it',
  leading: '1 at the member that leads',
  voters: 'Voting members in the configuration',
  voters_live: 'Voters that this member is in contact with, itself included',
  leases: 'Live leases in the applied state',
  waiters: 'Acquires that stand in a queue',
  heap_limit_bytes: 'Heap limit for long-lived objects (--max-old-space-size)',
  state_bytes: 'Estimated heap size of the replicated state',
  state_budget_bytes: 'The smallest memory budget among the members; past it, writes that grow the state are refused',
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
  disk_low: '1 while free space is below --disk-low-bytes',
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
  readonly #setCluster: (cluster: ClusterMetrics) => void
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
    this.#setCluster = registerClusterMetrics(this.#registry)
    for (const [name, help] of Object.entries(GAUGES))
      this.#gauges.set(name, new Gauge({ name: `leasehold_${name}`, help, registers }))
    registerProcessMetrics(this.#registry)
    this.#startAtZero()
  }

  /**
   * Prometheus misses the first increase of a series that appears with a value above 0. Errors of the caller are left out, apart from lost
   * leases: there are too many combinations.
   */
  #startAtZero(): void {
    const zero = (counts: Map<string, number>, keys: readonly string[]): void => {
      for (const key of keys) counts.set(key, 0)
    }
    const failures = Object.entries(ERRORS).flatMap(([code, { status }]) => (status >= 500 ? [code] : []))
    for (const op of [...Object.keys(OP), 'cluster', 'access']) {
      const outcomes = getOrCreate(this.#requests, op)
      zero(getOrCreate(outcomes, 'ok'), [''])
      zero(getOrCreate(outcomes, 'gone'), [''])
      zero(getOrCreate(outcomes, 'failed'), failures)
      if (op === 'acquire') zero(getOrCreate(outcomes, 'offered'), [''])
      if (op === 'renew') zero(getOrCreate(outcomes, 'refused'), LOSS_REASONS)
    }
    for (const workClass of Object.keys(CLASS)) zero(getOrCreate(this.#refusals, workClass), REFUSAL_CAUSES)
    for (const reason of CONNECTION_REFUSALS) this.#connectionsRefused.inc({ reason }, 0)
    for (const stage of STAGES) this.#stages.zero({ stage })
  }

  get contentType(): string {
    return this.#registry.contentType
  }

  /** Runs `task` before each reading, to set gauges that are only known then. */
  beforeReading(task: () => void): void {
    this.#beforeReading.push(task)
  }

  text(cluster?: ClusterMetrics): Promise<string> {
    for (const task of this.#beforeReading) task()
    if (cluster !== undefined) this.#setCluster(cluster)
    return this.#registry.metrics()
  }

  log(level: 'debug' | 'info' | 'warn' | 'error', event: string, fields: Readonly<Record<string, unknown>> = {}): void {
    this.#logger[level]({ event, ...fields })
  }

  request(op: string, outcome: string, reason: string): void {
    const reasons = getOrCreate(getOrCreate(this.#requests, op), outcome)
    reasons.set(reason, (reasons.get(reason) ?? 0) + 1)
  }

  received(count: number): void {
    this.#received += count
  }

  refused(workClass: string, cause: RefusalCause): void {
    const causes = getOrCreate(this.#refusals, workClass)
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

/** Returns a function that replaces their values, so that a deleted pool leaves no series behind. */
function registerClusterMetrics(registry: Registry): (cluster: ClusterMetrics) => void {
  const registers = [registry]
  const changes = new Counter({
    name: 'leasehold_leader_changes_total',
    help: 'Leader changes that this process has seen',
    registers,
  })
  const poolWorkers = new Gauge({
    name: 'leasehold_pool_workers',
    help: 'Workers of a pool, by state',
    labelNames: ['pool', 'state'],
    registers,
  })
  const poolFrozen = new Gauge({
    name: 'leasehold_pool_frozen',
    help: '1 while so many workers of a pool are missing that none is replaced',
    labelNames: ['pool'],
    registers,
  })
  return ({ leaderChanges, pools }) => {
    for (const metric of [changes, poolWorkers, poolFrozen]) metric.reset()
    changes.inc(leaderChanges)
    for (const { pool, frozen, ...workers } of pools) {
      for (const [state, count] of Object.entries(workers)) poolWorkers.set({ pool, state }, count)
      poolFrozen.set({ pool }, frozen)
    }
  }
}

/** The map behind `key`, made where there is none. */
function getOrCreate<Value>(all: Map<string, Map<string, Value>>, key: string): Map<string, Value> {
  let found = all.get(key)
  if (found === undefined) {
    found = new Map()
    all.set(key, found)
  }
  return found
}

/** What a logger must redact: credentials travel in these. For pino's `redact`. */
export const REDACTED = ['credential', 'authorization', '*.credential', '*.authorization', '*.cookie'] as const
