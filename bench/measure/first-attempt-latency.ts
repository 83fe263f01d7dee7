/** What the acquires of this process's clients took that ended with their first attempt: no pause of a client's is in it. */
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import type { RequestEvent } from '@leasehold/client'
import { Latency, type Percentiles } from './latency.js'

const CHANNEL = 'leasehold:request'

export interface FirstAnswers {
  readonly accepted: Percentiles
  readonly refused: Percentiles
  /** Accepted ones, those of the warm-up among them. */
  readonly withOnset: Percentiles
}

/** Listens while `run` lasts. */
export async function firstAnswers<T>(warmMs: number, run: () => Promise<T>): Promise<[T, FirstAnswers]> {
  const [accepted, refused, withOnset] = [new Latency(), new Latency(), new Latency()]
  const fromMs = performance.now() + warmMs
  const heard = (message: unknown) => {
    const { request, outcome, attempts, durationMs } = message as RequestEvent
    if (request !== 'acquire' || attempts !== 1) return
    if (outcome === 'ok') withOnset.record(durationMs)
    if (performance.now() - durationMs < fromMs) return
    if (outcome === 'ok') accepted.record(durationMs)
    else if (outcome === 'OVERLOADED') refused.record(durationMs)
  }
  subscribe(CHANNEL, heard)
  try {
    return [
      await run(),
      { accepted: accepted.percentiles(), refused: refused.percentiles(), withOnset: withOnset.percentiles() },
    ]
  } finally {
    unsubscribe(CHANNEL, heard)
  }
}
