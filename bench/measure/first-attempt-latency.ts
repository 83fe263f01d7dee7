/** Measures the latency of this process's acquires that finished on the first attempt, so it excludes any backoff. */
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import type { RequestEvent } from '@leasehold/client'
import { Latency, type Percentiles } from './latency.js'

const CHANNEL = 'leasehold:request'

export interface FirstAttemptLatency {
  readonly accepted: Percentiles
  readonly rejected: Percentiles
  /** Accepted acquires, including those during the warm-up. */
  readonly withWarmUp: Percentiles
}

/** Records acquires while `run` is in progress. */
export async function measureFirstAttempts<T>(
  warmMs: number,
  run: () => Promise<T>,
): Promise<[T, FirstAttemptLatency]> {
  const [accepted, rejected, withWarmUp] = [new Latency(), new Latency(), new Latency()]
  const fromMs = performance.now() + warmMs
  const onRequest = (message: unknown) => {
    const { request, outcome, attempts, durationMs } = message as RequestEvent
    if (request !== 'acquire' || attempts !== 1) return
    if (outcome === 'ok') withWarmUp.record(durationMs)
    if (performance.now() - durationMs < fromMs) return
    if (outcome === 'ok') accepted.record(durationMs)
    else if (outcome === 'OVERLOADED') rejected.record(durationMs)
  }
  subscribe(CHANNEL, onRequest)
  try {
    return [
      await run(),
      { accepted: accepted.percentiles(), rejected: rejected.percentiles(), withWarmUp: withWarmUp.percentiles() },
    ]
  } finally {
    unsubscribe(CHANNEL, onRequest)
  }
}
