/**
 * Metrics and log events for finished requests. Every request is counted. Errors and slow requests are logged, and so
 * is one in `sampleEvery` of the rest, with the sampling rate. Events are rate limited, and dropped ones are counted.
 * A request that is not logged must cost no more than a few dozen nanoseconds.
 */
import {
  CLASS,
  classOf,
  ERRORS,
  errorOfWire,
  LOST,
  OFFERED,
  OK,
  type Op,
  opName,
  QUEUED,
  type Sender,
  type WorkClass,
} from '@leasehold/protocol'
import type { Clock, RejectionCause, Telemetry } from '../../ports/index.js'
import { ActivityMeter } from './activity.js'
import { INTAKE_LIMITS } from './limits.js'

const classNames = new Map<number, string>(Object.entries(CLASS).map(([name, workClass]) => [workClass, name]))

/** `refused`: the request or the state did not allow it (4xx). `failed`: the service could not do it (5xx). */
export type Outcome = 'ok' | 'offered' | 'refused' | 'failed' | 'gone'

export function outcomeOf(code: number): Outcome {
  if (code === OK || code === QUEUED) return 'ok'
  if (code === OFFERED) return 'offered'
  return ERRORS[errorOfWire(code)].status >= 500 ? 'failed' : 'refused'
}

/** The error code, the reason for a lost lease, or '' for a success. A small closed set, so usable as a label. */
export function reasonOf(code: number, fields: readonly unknown[]): string {
  if (code <= QUEUED) return ''
  const error = errorOfWire(code)
  return error === 'LEASE_LOST' ? (LOST.decode(fields).reason ?? error) : error
}

/** The fields of the `request` log event. */
export interface RequestEvent {
  readonly op: string
  readonly class: WorkClass
  readonly outcome: Outcome
  readonly reason: string
  readonly principal: string
  readonly request: string
  readonly traceparent?: string
  readonly status?: number
  /** Durations by stage, in milliseconds; `total` is always there. */
  readonly ms: Readonly<Record<string, number>> & { readonly total: number }
  /** Requests in flight when this one arrived. */
  readonly depth: number
  /** The limiter's queueing delay when this request arrived. */
  readonly queueMs: number
}

export class RequestLog {
  readonly activity: ActivityMeter
  readonly #telemetry: Telemetry
  readonly #stop: () => void
  #untilSample = 1

  // The current second.
  #eventsLeft: number = INTAKE_LIMITS.eventsPerSecondMax
  readonly #loggedByKind = new Map<string, number>()
  readonly #droppedByKind = new Map<string, number>()

  // Rejections since the last `overloaded` event.
  #seconds = 0
  readonly #rejectionsByCause = new Map<RejectionCause, number>()
  readonly #rejectionsByClient = new Map<string, number>()

  constructor(clock: Clock, telemetry: Telemetry) {
    this.#telemetry = telemetry
    this.activity = new ActivityMeter(clock.wallMs())
    this.#stop = clock.every(1_000, () => {
      this.activity.flush(clock.wallMs())
      this.#tick()
    })
  }

  /** Counts a finished request. Returns true if it should also be logged. */
  count(op: Op, code: number, fields: readonly unknown[], totalMs: number, waited: boolean): boolean {
    const outcome = outcomeOf(code)
    const reason = reasonOf(code, fields)
    this.#telemetry.request(opName(op), outcome, reason)
    this.activity.count(outcome, reason)
    return this.shouldLog(outcome, waited ? 0 : totalMs, reason)
  }

  /** Counts a request whose reply is no longer awaited. Returns true if it should also be logged. */
  countAbandoned(op: Op, totalMs: number): boolean {
    this.#telemetry.request(opName(op), 'gone', '')
    this.activity.count('gone', '')
    return this.shouldLog('gone', totalMs)
  }

  /** Counts a rejection by cause and principal. The caller must also count the request as finished. */
  countRejected(op: Op, attempt: number, cause: RejectionCause, { principal }: Pick<Sender, 'principal'>): void {
    this.#telemetry.rejected(classNames.get(classOf(op, attempt)) ?? 'unknown', cause)
    if (cause === 'stopping') return
    increment(this.#rejectionsByCause, cause)
    if (
      this.#rejectionsByClient.size < INTAKE_LIMITS.rejectedClientsTrackedMax ||
      this.#rejectionsByClient.has(principal)
    )
      increment(this.#rejectionsByClient, principal)
  }

  /** Whether to log a request with this outcome. A true result is charged to this second's budget. */
  shouldLog(outcome: Outcome, totalMs: number, reason = ''): boolean {
    if (totalMs >= INTAKE_LIMITS.slowMs) return this.#takeBudget(reason === '' ? 'slow' : reason)
    if (outcome === 'gone') return false
    if (outcome !== 'ok' && outcome !== 'offered') return this.#takeBudget(reason)
    this.#untilSample--
    if (this.#untilSample > 0) return false
    this.#untilSample = INTAKE_LIMITS.sampleEvery
    return this.#takeBudget('usual')
  }

  emit(event: RequestEvent): void {
    const isSampled = (event.outcome === 'ok' || event.outcome === 'offered') && event.ms.total < INTAKE_LIMITS.slowMs
    this.#telemetry.log(event.outcome === 'failed' ? 'warn' : 'info', 'request', {
      ...event,
      sampled: isSampled ? 1 / INTAKE_LIMITS.sampleEvery : 1,
    })
  }

  close(): void {
    this.#tick()
    this.#reportOverload()
    this.#stop()
  }

  /** Charges one event to the budget. The per-kind cap leaves room for other kinds. */
  #takeBudget(kind: string): boolean {
    if (this.#eventsLeft > 0 && (this.#loggedByKind.get(kind) ?? 0) < INTAKE_LIMITS.eventsOfOneKindMax) {
      this.#eventsLeft--
      increment(this.#loggedByKind, kind)
      return true
    }
    increment(this.#droppedByKind, kind)
    return false
  }

  #tick(): void {
    this.#eventsLeft = INTAKE_LIMITS.eventsPerSecondMax
    this.#loggedByKind.clear()
    if (this.#droppedByKind.size > 0) {
      this.#telemetry.log('warn', 'requests.cut', {
        events: sum(this.#droppedByKind),
        kinds: Object.fromEntries(this.#droppedByKind),
      })
      this.#droppedByKind.clear()
    }
    if (this.#rejectionsByCause.size > 0 && ++this.#seconds >= INTAKE_LIMITS.overloadReportS) this.#reportOverload()
  }

  /** Logs the clients with the most rejections, which are those that cause the overload. */
  #reportOverload(): void {
    this.#seconds = 0
    if (this.#rejectionsByCause.size === 0) return
    const top = [...this.#rejectionsByClient]
      .sort(([, one], [, other]) => other - one)
      .slice(0, INTAKE_LIMITS.rejectedClientsReportedMax)
    this.#telemetry.log('warn', 'overloaded', {
      refused: sum(this.#rejectionsByCause),
      causes: Object.fromEntries(this.#rejectionsByCause),
      clients: top.map(([client, refused]) => ({ client, refused })),
    })
    this.#rejectionsByCause.clear()
    this.#rejectionsByClient.clear()
  }
}

const increment = <Key>(counts: Map<Key, number>, key: Key): void => void counts.set(key, (counts.get(key) ?? 0) + 1)

function sum(counts: ReadonlyMap<unknown, number>): number {
  return [...counts.values()].reduce((total, count) => total + count, 0)
}
