/** The requests that wait for tokens, in arrival order. A request is removed when it is answered or abandoned. */
import type { TakeItem } from '@leasehold/protocol'
import type { ReplyTarget } from './replies.js'
import type { TokenBalance } from './shared/token-balance.js'

/** The tokens that a request needs from one account. */
export interface Need {
  readonly account: TokenBalance
  readonly tokens: number
  /** The smallest grant that is useful. Equal to `tokens` if the request names several quotas. */
  readonly least: number
  /** Set if a client is filling its stock: it wants to hold `tokens` in total, for calls that cost up to `cost`. */
  readonly stock?: { readonly tokens: number; readonly cost: number }
}

/** A take, or a client's draw. */
export interface TokenRequest {
  /** As requested, before key overrides. Empty for a draw. */
  readonly items: readonly TakeItem[]
  readonly needs: readonly Need[]
  readonly target: ReplyTarget
  readonly deadlineMs: number
  readonly sinceMs: number
  /** For a draw, the session of the client that will spend the tokens. Null for a take. */
  readonly session: object | null
  /** The responses that it still waits for, as a bit set of AWAITING. */
  awaiting: number
  /** The sequence number of the draw that demands its tokens, or 0 if none does yet. */
  drawSeq: number
  /** The sequence number of the per-key batch that includes it, or 0 if none does yet. */
  keySeq: number
}

export const AWAITING = { draw: 1, keys: 2 } as const

export function newTokenRequest(
  needs: readonly Need[],
  target: ReplyTarget,
  deadlineMs: number,
  sinceMs: number,
  session: object | null,
  items: readonly TakeItem[] = [],
): TokenRequest {
  let awaiting = 0
  for (const { account } of needs) awaiting |= account.how === 'exact' ? AWAITING.draw : AWAITING.keys
  return { items, needs, target, deadlineMs, sinceMs, session, awaiting, drawSeq: 0, keySeq: 0 }
}

export class PendingTokenRequests {
  #requests: TokenRequest[] = []

  get count(): number {
    return this.#requests.length
  }
  get all(): readonly TokenRequest[] {
    return this.#requests
  }

  add(request: TokenRequest): void {
    this.#requests.push(request)
    for (const { account } of request.needs) account.waiting++
  }

  /** Removes the requests for which `isDone` returns true. */
  removeIf(isDone: (request: TokenRequest) => boolean): void {
    this.#requests = this.#requests.filter((request) => {
      if (!isDone(request)) return true
      for (const { account } of request.needs) account.waiting--
      return false
    })
  }
}
