/** Computes how long a quota's buckets take to refill. */
import type { Flow } from '@leasehold/protocol'

/** Milliseconds until every bucket holds `tokens`, assuming no takes. 0 if they all do now. */
export function refillWaitMs(flows: readonly Flow[], tokens: number): number {
  let longest = 0
  for (const flow of flows) {
    const ms = (tokens - flow.tokens) / flow.perMs
    if (ms > longest) longest = ms
  }
  return longest
}
