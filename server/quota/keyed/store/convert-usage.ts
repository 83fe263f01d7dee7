/** What a key has used, from one limit to another: when its plan changes, or the quota. */

/** Of one bandwidth. */
export interface Pace {
  readonly perMs: number
  /** A token flows in each so many milliseconds. */
  readonly tokenMs: number
  readonly burst: number
  /** A token counts as there so much earlier: who comes steadily at the limit, and now and then a little early, is let in. It is charged in full. */
  readonly earlyMs: number
}

/** For each bandwidth of the new limit, the places of the old ones whose use counts in it. */
export interface Way {
  readonly before: readonly Pace[]
  readonly after: readonly Pace[]
  readonly sources: readonly (readonly number[])[]
}

/**
 * That with the same time counts, or else those with shorter ones: what was used today says nothing of this second. In the longest new one all count,
 * since they would count nowhere else.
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

/** What was taken stays taken, up to the new burst. A debt stays as well, and takes no longer to pay than before. */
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
