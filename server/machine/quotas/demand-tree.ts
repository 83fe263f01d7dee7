/** A temporary tree of quotas and the demands on them. Tokens granted to a demand count against all its ancestors. */
import type { Quota } from './quota.js'

/** One demand and the tokens granted to it so far. */
export interface DemandState {
  readonly node: QuotaNode
  /** The index of the want that this demand belongs to. */
  readonly want: number
  /** The tokens requested. Like `least`, the smallest useful grant, it excludes `credit`. */
  tokens: number
  readonly weight: number
  least: number
  /** Tokens set aside for this demand. It receives them only if it is also granted `least`. */
  credit: number
  /** A grant below `least` is useless, even if the rest would follow soon. */
  whole: boolean
  granted: number
}

export interface QuotaNode {
  readonly quota: Quota
  readonly parent: QuotaNode | null
  readonly children: QuotaNode[]
  readonly demands: DemandState[]
  /** The total demand of this subtree, capped at `available`. */
  demand: number
  /** Tokens in the quota's buckets that are not reserved. */
  available: number
  /** Tokens that may still be granted in this subtree. */
  left: number
  /** Outstanding tokens, including those granted so far. */
  outstanding: number
  /** A queued take needs more than this quota has. */
  contended: boolean
}

/** Grants tokens to a demand, or takes them back if `tokens` is negative. */
export function grant(demand: DemandState, tokens: number): void {
  demand.granted += tokens
  for (let node: QuotaNode | null = demand.node; node !== null; node = node.parent) {
    node.left -= tokens
    node.outstanding += tokens
  }
}

/** The tokens that can still be granted from this quota, given the limits of its ancestors. */
export function leftIn(node: QuotaNode): number {
  let left = node.left
  for (let above = node.parent; above !== null; above = above.parent) left = Math.min(left, above.left)
  return left
}
