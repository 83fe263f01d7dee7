/** Converts a key's usage from one limit to another, when its plan or the quota's spec changes. */

/** The GCRA parameters of one bandwidth. */
export interface Pace {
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
export interface Way {
  readonly before: readonly Pace[]
  readonly after: readonly Pace[]
  readonly sources: readonly (readonly number[])[]
}

/**
 * A new bandwidth inherits from the old one with the same period, or else from all with shorter periods: today's usage
 * implies nothing about this second's. Without a match, the longest new bandwidth inherits from all old ones, whose
 * usage would otherwise be lost.
 */
export function wayOf(before: readonly Pace[], after: readonly Pace[]): Way {
  const sources = after.map(({ perMs }) => {
    const same = before.findIndex((pace) => pace.perMs === perMs)
    if (same >= 0) return [same]
    const isLongest = after.every((pace) => pace.perMs <= perMs)
    return [...before.keys()].filter((old) => isLongest || before[old]!.perMs < perMs)
  })
  return { before, after, sources }
}

/**
 * Converts the bucket at `from[at]` and writes it to `to[target]`. Used tokens stay used, up to the new burst. Debt is
 * kept too, but never takes longer to repay than before.
 */
export function convertUsage(
  { before, after, sources }: Way,
  from: Float64Array,
  at: number,
  to: Float64Array,
  target: number,
  nowMs: number,
): void {
  for (let place = 0; place < after.length; place++) {
    const { burst, tokenMs } = after[place]!
    let lackingMs = 0
    for (const old of sources[place]!) {
      const pace = before[old]!
      const taken = (from[at + old]! - nowMs) / pace.tokenMs
      const debtMs = Math.max(0, taken - pace.burst) * Math.min(pace.tokenMs, tokenMs)
      lackingMs = Math.max(lackingMs, Math.min(taken * tokenMs, burst * tokenMs + debtMs))
    }
    to[target + place] = nowMs + lackingMs
  }
}

export function carried(
  before: readonly Pace[],
  old: Float64Array,
  after: readonly Pace[],
  nowMs: number,
): Float64Array {
  const fullMs = new Float64Array(after.length)
  convertUsage(wayOf(before, after), old, 0, fullMs, 0, nowMs)
  return fullMs
}
