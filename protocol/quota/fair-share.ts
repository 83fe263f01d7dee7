/**
 * Weighted max-min fair division of whole tokens. No consumer gets more than it wants, and one that gets less has at
 * least as much per weight as any other. Uses water-filling: the smallest demands per weight are met first, and the
 * others share the rest (Bertsekas and Gallager, Data Networks, 6.5.2). Tokens left over by rounding go to the largest
 * remainders, with ties broken by index.
 */

/**
 * Divides `available` tokens. `wants` and `weights` are integers, and weights are at least 1. The shares sum to the
 * lesser of `available` and the total demand.
 */
export function share(available: number, wants: readonly number[], weights: readonly number[]): number[] {
  const shares = new Array<number>(wants.length).fill(0)
  const order = wants.map((_, at) => at).filter((at) => wants[at]! > 0)
  order.sort((a, b) => compareProducts(wants[a]!, weights[b]!, wants[b]!, weights[a]!) || a - b)
  let left = available
  let weight = 0
  for (const at of order) weight += weights[at]!
  let served = 0
  for (; served < order.length; served++) {
    const at = order[served]!
    // The remaining consumers want at least as much per weight, so if this one cannot be satisfied, none can.
    if (compareProducts(wants[at]!, weight, left, weights[at]!) > 0) break
    shares[at] = wants[at]!
    left -= wants[at]!
    weight -= weights[at]!
  }
  divide(left, order.slice(served), weight, weights, shares)
  return shares
}

/** Divides `left` in proportion to weight, among consumers that cannot be fully satisfied. */
function divide(
  left: number,
  consumers: readonly number[],
  weight: number,
  weights: readonly number[],
  shares: number[],
): void {
  const rests: { readonly at: number; readonly rest: number }[] = []
  let leftover = left
  for (const at of consumers) {
    const { whole, rest } = mulDiv(left, weights[at]!, weight)
    shares[at] = whole
    leftover -= whole
    rests.push({ at, rest })
  }
  rests.sort((a, b) => b.rest - a.rest || a.at - b.at)
  for (const { at } of rests.slice(0, leftover)) shares[at]!++
}

/** The exact quotient and remainder of left * own / all. */
function mulDiv(left: number, own: number, all: number): { readonly whole: number; readonly rest: number } {
  const product = left * own
  if (product <= Number.MAX_SAFE_INTEGER) {
    const whole = Math.floor(product / all)
    return { whole, rest: product - whole * all }
  }
  const exact = BigInt(left) * BigInt(own)
  return { whole: Number(exact / BigInt(all)), rest: Number(exact % BigInt(all)) }
}

/** Returns a number with the sign of a * b - c * d. Exact even if the products exceed 2^53. */
function compareProducts(a: number, b: number, c: number, d: number): number {
  const one = a * b
  const other = c * d
  if (one <= Number.MAX_SAFE_INTEGER && other <= Number.MAX_SAFE_INTEGER) return one - other
  const exact = BigInt(a) * BigInt(b) - BigInt(c) * BigInt(d)
  return exact > 0n ? 1 : exact < 0n ? -1 : 0
}
