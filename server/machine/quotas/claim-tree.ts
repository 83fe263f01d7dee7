/** Claims in the tree of the quotas that they are on, while tokens are shared out: what each gets is missing in its quota and in all above it. */
import type { Quota } from './quota.js'

/** One claim, and what it gets. */
export interface Wish {
  readonly node: Node
  /** The number of the want that it is of. */
  readonly want: number
  /** `tokens` and `least` exclude the credit. */
  tokens: number
  readonly weight: number
  least: number
  /** Set aside for this claim: it gets them if it is also granted `least`. */
  credit: number
  /** It has no use for less than `least`, even if the rest follows soon. */
  whole: boolean
  granted: number
}

export interface Node {
  readonly quota: Quota
  readonly parent: Node | null
  readonly children: Node[]
  readonly wishes: Wish[]
  /** What all claims here and below can have at most. */
  demand: number
  /** That is there, and not kept for others. */
  has: number
  /** Tokens that may still be granted here and below. */
  left: number
  /** Tokens that are out, with those that are granted by now. */
  out: number
  /** A queued take needs more than this quota has. */
  contended: boolean
}

/** So many more (or fewer) for one claim, out of its quota and all above it. */
export function grant(wish: Wish, tokens: number): void {
  wish.granted += tokens
  for (let node: Node | null = wish.node; node !== null; node = node.parent) {
    node.left -= tokens
    node.out += tokens
  }
}

/** Tokens that a quota and all above it have left for those who claim some. */
export function leftIn(node: Node): number {
  let left = node.left
  for (let above = node.parent; above !== null; above = above.parent) left = Math.min(left, above.left)
  return left
}
