/**
 * Checks that no quota admitted more than burst + spare + rate × t in any window of length t. Takes from a child also
 * count toward its parent. A take is decided somewhere between its call and its result, so it counts only if that whole
 * interval is inside the window. Takes without a result do not count.
 */
import type { Bandwidth } from '@leasehold/protocol'

export interface ChaosQuota extends Bandwidth {
  readonly name: string
  readonly parent: string | null
}

const PARENT = 'chaos/parent'
export const SLOW_QUOTA = 'chaos/slow'
/** A fast quota, a slow one, and a parent with two children. */
export const QUOTAS: readonly ChaosQuota[] = [
  { name: 'chaos/fast', tokens: 200, perMs: 1_000, burst: 100, parent: null },
  { name: SLOW_QUOTA, tokens: 60, perMs: 60_000, burst: 10, parent: null },
  { name: PARENT, tokens: 100, perMs: 1_000, burst: 50, parent: null },
  { name: `${PARENT}/a`, tokens: 100, perMs: 1_000, burst: 50, parent: PARENT },
  { name: `${PARENT}/b`, tokens: 80, perMs: 1_000, burst: 20, parent: PARENT },
]
/** The quotas that the workload takes from. */
export const LEAF_QUOTAS: readonly ChaosQuota[] = QUOTAS.filter(({ name }) => name !== PARENT)
/** All its takes are for one key. */
export const PER_KEY_QUOTA: ChaosQuota = { name: 'chaos/per-key', tokens: 40, perMs: 1_000, burst: 10, parent: null }
/** A take by key may be charged 500 ms and a network delay before its call. */
const PER_KEY_EARLY_MS = 1_000
/** What a bucket holds beyond its burst, as protocol/spec/guarantees.md states it: 0.05 tokens, or 1 s of refill if less. */
const spareOf = ({ tokens, perMs }: Bandwidth): number => Math.min(0.05, (1_000 * tokens) / perMs)

/** One admission. `quota` indexes `LEAF_QUOTAS`. */
export type Take = readonly [quota: number, tokens: number, fromMs: number, untilMs: number]

/** Returns one violation for each overdrawn quota, describing its worst window. */
export function checkTakes(takes: readonly Take[]): string[] {
  return QUOTAS.flatMap((quota) => {
    const own = takes.filter(([at]) => LEAF_QUOTAS[at]!.name === quota.name || LEAF_QUOTAS[at]!.parent === quota.name)
    return checkBound(quota, own)
  })
}

/** The same for `PER_KEY_QUOTA`, whose bound holds only while the leader does not change. */
export function checkPerKeyTakes(takes: readonly Take[]): string[] {
  const widened = takes.map(([at, tokens, fromMs, untilMs]): Take => [at, tokens, fromMs - PER_KEY_EARLY_MS, untilMs])
  return checkBound(PER_KEY_QUOTA, widened)
}

function checkBound(quota: ChaosQuota, takes: readonly Take[]): string[] {
  const worst = worstWindow({ ...quota, burst: quota.burst + spareOf(quota) }, takes)
  if (worst === null) return []
  const { tokens, admitted, fromMs, untilMs } = worst
  const ms = Math.round(untilMs - fromMs)
  return [`quota ${quota.name}: ${admitted} admitted within ${ms} ms, ${tokens.toFixed(2)} above the bound`]
}

const SLACK = 1e-6

/** Only tries windows that start at one take and end at another, because no other window can be worse. */
function worstWindow({ tokens, perMs, burst }: Bandwidth, takes: readonly Take[]) {
  const byEnd = takes.toSorted(([, , , a], [, , , b]) => a - b)
  // A long run has a billion windows. Reading tuples for each would take minutes.
  const column = (field: 1 | 2 | 3) => Float64Array.from(byEnd, (take) => take[field])
  const [counts, starts, ends] = [column(1), column(2), column(3)]
  let worst: { tokens: number; admitted: number; fromMs: number; untilMs: number } | null = null
  let worstExcess = SLACK * burst
  let first = 0
  for (const fromMs of new Set(starts.toSorted())) {
    while (ends[first]! < fromMs) first++
    for (let at = first, admitted = 0; at < ends.length; at++) {
      if (starts[at]! < fromMs) continue
      admitted += counts[at]!
      const excess = admitted - burst - ((ends[at]! - fromMs) * tokens) / perMs
      if (excess <= worstExcess) continue
      worstExcess = excess
      worst = { tokens: excess, admitted, fromMs, untilMs: ends[at]! }
    }
  }
  return worst
}

/** Reports quotas that admitted nothing, for which the run proves nothing. */
export function findUnusedQuotas(takes: readonly Take[]): string[] {
  const taken = new Set(takes.map(([at]) => at))
  return LEAF_QUOTAS.flatMap(({ name }, at) => (taken.has(at) ? [] : [`quota ${name}: no tokens were admitted`]))
}

export function totalAdmitted(takes: readonly Take[]): number {
  return takes.reduce((sum, [, tokens]) => sum + tokens, 0)
}
