/**
 * What is told of each finished request: a count always, a structured event where it is worth one (errors, slow ones,
 * one in `sampleEvery` of the rest, with that rate in it). A flood of events is cut, and what was cut is counted.
 * Must never cost a request more than a few dozen nanoseconds when nothing is emitted.
 */
import {
  CLASS,
  classOf,
  ERRORS,
  errorOfWire,
  OFFERED,
  OK,
  OP,
  type Op,
  QUEUED,
  type Sender,
  type WorkClass,
} from '@leasehold/protocol'
import type { Clock, RefusalCause, Telemetry } from '../ports/index.js'
import { INTAKE_LIMITS } from './limits.js'

const opNames = new Map<number, string>(Object.entries(OP).map(([name, op]) => [op, name]))

/** The operation's name in metrics and events; `unknown` for a number that this version does not know. */
export const opName = (op: number): string => opNames.get(op) ?? 'unknown'

const classNames = new Map<number, string>(Object.entries(CLASS).map(([name, workClass]) => [workClass, name]))

/** `ok` and `offered`; `refused` when the state or the request says no; `failed` when the service could not do it. */
export type Outcome = 'ok' | 'offered' | 'refused' | 'failed' | 'gone'

export function outcomeOf(code: number): Outcome {
  if (code === OK || code === QUEUED) return 'ok'
  if (code === OFFERED) return 'offered'
  return ERRORS[errorOfWire(code)].status >= 500 ? 'failed' : 'refused'
}

/** The error's code, for a lost lease why it was lost, and nothing for a success: a small closed set. */
export function reasonOf(code: number, fields: readonly unknown[]): string {
  if (code <= QUEUED) return ''
  const error = errorOfWire(code)
  return error === 'LEASE_LOST' && typeof fields[1] === 'string' ? fields[1] : error
}

/** A unit of work as the event has it. */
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
  /** Requests in flight when this one came, and how long changes had to wait for others then. */
  readonly depth: number
  readonly queueMs: number
}

export class RequestLog {
  readonly #telemetry: Telemetry
  readonly #stop: () => void
  #untilSample = 1

  // of this second
  #left: number = INTAKE_LIMITS.eventsPerSecondMax
  readonly #told = new Map<string, number>()
  readonly #cut = new Map<string, number>()

  // since it was last said who is refused
  #seconds = 0
  readonly #causes = new Map<RefusalCause, number>()
  readonly #clients = new Map<string, number>()

  constructor(clock: Clock, telemetry: Telemetry) {
    this.#telemetry = telemetry
    this.#stop = clock.every(1_000, () => this.#second())
  }

  /** Counts one finished request; true when it also deserves an event. */
  count(op: Op, code: number, fields: readonly unknown[], totalMs: number, waited: boolean): boolean {
    const outcome = outcomeOf(code)
    const reason = reasonOf(code, fields)
    this.#telemetry.request(opName(op), outcome, reason)
    return this.shouldLog(outcome, waited ? 0 : totalMs, reason)
  }

  /** Counts a request whose answer nobody waits for any more; true when it also deserves an event. */
  countAbandoned(op: Op, totalMs: number): boolean {
    this.#telemetry.request(opName(op), 'gone', '')
    return this.shouldLog('gone', totalMs)
  }

  /** Notes why the front door refused a request, and whose it was. It is counted as finished besides. */
  countRejected(op: Op, attempt: number, cause: RefusalCause, { principal }: Pick<Sender, 'principal'>): void {
    this.#telemetry.refused(classNames.get(classOf(op, attempt)) ?? 'unknown', cause)
    if (cause === 'stopping') return
    increment(this.#causes, cause)
    if (this.#clients.size < INTAKE_LIMITS.rejectedClientsTrackedMax || this.#clients.has(principal))
      increment(this.#clients, principal)
  }

  /** Whether a unit of work with this outcome is worth an event now. */
  shouldLog(outcome: Outcome, totalMs: number, reason = ''): boolean {
    if (totalMs >= INTAKE_LIMITS.slowMs) return this.#afford(reason === '' ? 'slow' : reason)
    if (outcome === 'gone') return false
    if (outcome !== 'ok' && outcome !== 'offered') return this.#afford(reason)
    this.#untilSample--
    if (this.#untilSample > 0) return false
    this.#untilSample = INTAKE_LIMITS.sampleEvery
    return this.#afford('usual')
  }

  emit(event: RequestEvent): void {
    const isSampled = (event.outcome === 'ok' || event.outcome === 'offered') && event.ms.total < INTAKE_LIMITS.slowMs
    this.#telemetry.log(event.outcome === 'failed' ? 'warn' : 'info', 'request', {
      ...event,
      sampled: isSampled ? 1 / INTAKE_LIMITS.sampleEvery : 1,
    })
  }

  close(): void {
    this.#second()
    this.#tellRefused()
    this.#stop()
  }

  /** One kind of event leaves room for the others. */
  #afford(kind: string): boolean {
    if (this.#left > 0 && (this.#told.get(kind) ?? 0) < INTAKE_LIMITS.eventsOfOneKindMax) {
      this.#left--
      increment(this.#told, kind)
      return true
    }
    increment(this.#cut, kind)
    return false
  }

  #second(): void {
    this.#left = INTAKE_LIMITS.eventsPerSecondMax
    this.#told.clear()
    if (this.#cut.size > 0) {
      this.#telemetry.log('warn', 'requests.cut', { events: sum(this.#cut), kinds: Object.fromEntries(this.#cut) })
      this.#cut.clear()
    }
    if (this.#causes.size > 0 && ++this.#seconds >= INTAKE_LIMITS.overloadReportS) this.#tellRefused()
  }

  /** By whom the member is asked for too much: whoever asks for most is refused most. */
  #tellRefused(): void {
    this.#seconds = 0
    if (this.#causes.size === 0) return
    const top = [...this.#clients]
      .sort(([, one], [, other]) => other - one)
      .slice(0, INTAKE_LIMITS.rejectedClientsReportedMax)
    this.#telemetry.log('warn', 'overloaded', {
      refused: sum(this.#causes),
      causes: Object.fromEntries(this.#causes),
      clients: top.map(([client, refused]) => ({ client, refused })),
    })
    this.#causes.clear()
    this.#clients.clear()
  }
}

const increment = <Key>(counts: Map<Key, number>, key: Key): void => void counts.set(key, (counts.get(key) ?? 0) + 1)

function sum(counts: ReadonlyMap<unknown, number>): number {
  let all = 0
  for (const count of counts.values()) all += count
  return all
}
