/** How long tokens take to be there, by the buckets that they come out of: each fills at its own pace, and the last one to have them decides. */
import type { Flow } from '@leasehold/protocol'

/** Milliseconds until every bucket has so many, if nobody takes any; 0: all have them. */
export function waitOf(flows: readonly Flow[], tokens: number): number {
  let longest = 0
  for (const flow of flows) {
    const ms = (tokens - flow.tokens) / flow.perMs
    if (ms > longest) longest = ms
  }
  return longest
}
