/** A real clock and random source for tests that use real sockets, and a `Telemetry` that records its calls. */
import { randomBytes } from 'node:crypto'
import type { Clock, Random, Telemetry } from '@leasehold/server/ports'

/** The most time that one iteration of the event loop counts for. */
const ITERATION_MS_MAX = 10

let sample = { realMs: performance.now(), countedMs: performance.now() }
const countedAt = (realMs: number): number => sample.countedMs + Math.min(realMs - sample.realMs, ITERATION_MS_MAX)
const monotonicMs = (): number => countedAt(performance.now())
setInterval(() => {
  const realMs = performance.now()
  sample = { realMs, countedMs: countedAt(realMs) }
}, ITERATION_MS_MAX / 2).unref()

function after(delayMs: number, task: () => void): () => void {
  const dueMs = monotonicMs() + delayMs
  let timer: NodeJS.Timeout
  const wait = (ms: number): void => {
    timer = setTimeout(check, Math.min(ms, 2 ** 31 - 1)).unref()
  }
  const check = (): void => {
    const leftMs = dueMs - monotonicMs()
    if (leftMs > 0) wait(leftMs)
    else task()
  }
  wait(delayMs)
  return () => clearTimeout(timer)
}

/**
 * Real time, except that monotonic time and timers leave out the stalls of this process. A timeout of 100 ms thus lasts
 * at least ten iterations of the event loop on any machine, and a peer in the same process always has time to answer.
 */
export const realClock: Clock = {
  monotonicMs,
  wallMs: () => Date.now(),
  after,
  every(periodMs, task) {
    const tick = (): void => {
      cancel = after(periodMs, tick)
      task()
    }
    let cancel = after(periodMs, tick)
    return () => cancel()
  },
  next: (task) => queueMicrotask(task),
  soon: (task) => void setImmediate(task),
}

/** Like `realClock`, but at a date when no day, week or month is about to end. */
export const midMonthClock: Clock = {
  ...realClock,
  wallMs: () => Date.UTC(2026, 0, 14, 12) + Math.floor(monotonicMs()),
}

export const realRandom: Random = {
  next: () => Math.random(),
  bytes: (count) => randomBytes(count),
}

export class RecordingTelemetry implements Telemetry {
  readonly logs: { level: string; event: string; fields: Readonly<Record<string, unknown>> }[] = []
  readonly requests: [op: string, outcome: string, reason: string][] = []
  readonly rejections: [workClass: string, cause: string][] = []
  readonly connectionRejections: string[] = []
  /** Number of requests received. */
  receivedCount = 0
  readonly gauges = new Map<string, number>()
  /** By gauge. */
  readonly reasons = new Map<string, string | undefined>()
  readonly stages: string[] = []

  log(level: string, event: string, fields: Readonly<Record<string, unknown>> = {}): void {
    this.logs.push({ level, event, fields })
  }
  request(op: string, outcome: string, reason: string): void {
    this.requests.push([op, outcome, reason])
  }
  received(count: number): void {
    this.receivedCount += count
  }
  rejected(workClass: string, cause: string): void {
    this.rejections.push([workClass, cause])
  }
  connectionRejected(reason: string): void {
    this.connectionRejections.push(reason)
  }
  stage(stage: string): void {
    this.stages.push(stage)
  }
  gauge(name: string, value: number | null, reason?: string): void {
    if (value === null) this.gauges.delete(name)
    else this.gauges.set(name, value)
    this.reasons.set(name, reason)
  }
  flush(): void {}
}
