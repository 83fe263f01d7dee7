/** Converts a key's usage from one limit to another, when its plan or the quota's spec changes. */
import type { Bandwidth } from '@leasehold/protocol'

/** The GCRA parameters of one bandwidth. */
export interface GcraRate extends Bandwidth {
  /** The emission interval: the time in which one token is refilled. */
  readonly tokenMs: number
  /** The time in which an empty bucket fills. */
  readonly windowMs: number
  /**
   * Jitter tolerance: a token is available this much early, but is charged in full. Steady traffic at exactly the limit
   * is therefore not rejected when a request arrives slightly early.
   */
  readonly earlyMs: number
}

/**
 * Usage that a conversion would have erased, because the new limit lacks its period or has a smaller burst. It goes on
 * refilling at its own rate, and counts again under a limit that has room for it.
 */
export interface KeptUsage {
  readonly rate: GcraRate
  readonly fullMs: number
}

export const NOTHING_KEPT: readonly KeptUsage[] = []
/** A key keeps usage for at most this many periods: those that take longest to refill. */
export const KEPT_MAX = 8
/** A smaller loss, in tokens, is floating-point error. */
const LOSS_MIN = 1e-3
/** A rate that fills this fast, such as the stand-in for none, measures usage too coarsely to pass it on. */
const INSTANT_MS = 1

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
    return [...before.keys()].filter(
      (old) => before[old]!.windowMs > INSTANT_MS && (isLongest || before[old]!.perMs < perMs),
    )
  })
  return { before, after, sources }
}

/** Whether kept usage counts in `rate` after a conversion from `before`. It does not if it was capped to fit already. */
export function countsIn(kept: KeptUsage, rate: GcraRate, before: readonly GcraRate[]): boolean {
  const same = before.find(({ perMs }) => perMs === rate.perMs)
  return same === undefined ? kept.rate.perMs <= rate.perMs : kept.rate.perMs === rate.perMs && rate.burst > same.burst
}

/** Used tokens stay used, up to the new burst. Debt stays too, but never takes longer to repay than before. */
function convertLackingMs(lackingMs: number, from: GcraRate, { burst, tokenMs }: GcraRate): number {
  const taken = lackingMs / from.tokenMs
  const debtMs = Math.max(0, taken - from.burst) * Math.min(from.tokenMs, tokenMs)
  return Math.min(taken * tokenMs, burst * tokenMs + debtMs)
}

/** Converts the bucket at `from[at]`, with its kept usage, and writes it to `to[target]`. */
export function convertUsage(
  { before, after, sources }: Conversion,
  from: Float64Array,
  at: number,
  kept: readonly KeptUsage[],
  to: Float64Array,
  target: number,
  nowMs: number,
): void {
  for (let index = 0; index < after.length; index++) {
    const rate = after[index]!
    let lackingMs = 0
    for (const old of sources[index]!)
      lackingMs = Math.max(lackingMs, convertLackingMs(from[at + old]! - nowMs, before[old]!, rate))
    for (const one of kept)
      if (countsIn(one, rate, before))
        lackingMs = Math.max(lackingMs, convertLackingMs(one.fullMs - nowMs, one.rate, rate))
    to[target + index] = nowMs + lackingMs
  }
}

/** Call after `convertUsage`, with its arguments. Returns the largest usage of each period that `to` does not hold. */
export function usageToKeep(
  { before, after }: Conversion,
  from: Float64Array,
  at: number,
  kept: readonly KeptUsage[],
  to: Float64Array,
  target: number,
  nowMs: number,
): readonly KeptUsage[] {
  let lost = NOTHING_KEPT
  for (let old = 0; old < before.length + kept.length; old++) {
    const rate = before[old] ?? kept[old - before.length]!.rate
    const fullMs = old < before.length ? from[at + old]! : kept[old - before.length]!.fullMs
    const index = after.findIndex(({ perMs }) => perMs === rate.perMs)
    const rival = lost.find((one) => one.rate.perMs === rate.perMs)
    let held = index < 0 ? 0 : (to[target + index]! - nowMs) / after[index]!.tokenMs
    if (rival !== undefined) held = (rival.fullMs - nowMs) / rival.rate.tokenMs
    if (rate.windowMs > INSTANT_MS && (fullMs - nowMs) / rate.tokenMs > held + LOSS_MIN)
      lost = lost.filter((one) => one !== rival).concat({ rate, fullMs })
  }
  return lost.length <= KEPT_MAX ? lost : lost.toSorted((a, b) => b.fullMs - a.fullMs).slice(0, KEPT_MAX)
}
