/** Converts a key's usage from one limit to another, when its plan or the quota's spec changes. */

/** The GCRA parameters of one bandwidth. */
export interface GcraRate {
  readonly perMs: number
  /** The emission interval: the time in which one token is refilled. */
  readonly tokenMs: number
  readonly burst: number
  /**
   * Jitter tolerance: a token is available this much early, but is charged in full. Steady traffic at exactly the limit
   * is therefore not rejected when a request arrives slightly early.
   */
  readonly earlyMs: number
}

/** Maps one limit to another. `sources[i]` has the indexes of the old bandwidths whose usage counts in `after[i]`. */
export interface Conversion {
  readonly before: readonly GcraRate[]
  readonly after: readonly GcraRate[]
  readonly sources: readonly (readonly number[])[]
}

/**
 * A new bandwidth inherits from the old one with the same period, or else from all with shorter periods: today's usage
 * implies nothing about this second's. Without a match, the longest new bandwidth inherits from all old ones, whose
 * usage would otherwise be lost.
 */
export function conversionOf(before: readonly GcraRate[], after: readonly GcraRate[]): Conversion {
  const sources = after.map(({ perMs }) => {
    const same = before.findIndex((rate) => rate.perMs === perMs)
    if (same >= 0) return [same]
    const isLongest = after.every((rate) => rate.perMs <= perMs)
    return [...before.keys()].filter((old) => isLongest || before[old]!.perMs < perMs)
  })
  return { before, after, sources }
}

/**
 * Converts the bucket at `from[at]` and writes it to `to[target]`. Used tokens stay used, up to the new burst. Debt is
 * kept too, but never takes longer to repay than before.
 */
export function convertUsage(
  { before, after, sources }: Conversion,
  from: Float64Array,
  at: number,
  to: Float64Array,
  target: number,
  nowMs: number,
): void {
  for (let index = 0; index < after.length; index++) {
    const { burst, tokenMs } = after[index]!
    let lackingMs = 0
    for (const old of sources[index]!) {
      const rate = before[old]!
      const taken = (from[at + old]! - nowMs) / rate.tokenMs
      const debtMs = Math.max(0, taken - rate.burst) * Math.min(rate.tokenMs, tokenMs)
      lackingMs = Math.max(lackingMs, Math.min(taken * tokenMs, burst * tokenMs + debtMs))
    }
    to[target + index] = nowMs + lackingMs
  }
}
