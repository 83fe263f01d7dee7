/** The requests that wait for tokens, in arrival order. A request is removed when it is answered or abandoned. */
import type { Recipient } from '../../replica/index.js'
import type { TokenBalance } from './token-balance.js'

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
export interface Ask {
  readonly needs: readonly Need[]
  readonly to: Recipient
  readonly id: number
  readonly attempt: number
  readonly deadlineMs: number
  readonly sinceMs: number
  /** For a draw, the session of the client that will spend the tokens. Null for a take. */
  readonly session: object | null
  /** The responses that it still waits for, as a bit set of AWAITING. */
  owed: number
  /** The sequence number of the draw that claims its tokens, or 0 if none does yet. */
  seq: number
  /** The sequence number of the per-key batch that includes it, or 0 if none does yet. */
  keySeq: number
}

export const OWED = { draw: 1, keys: 2 } as const

export function newAsk(
  needs: readonly Need[],
  to: Recipient,
  id: number,
  attempt: number,
  deadlineMs: number,
  sinceMs: number,
  session: object | null,
): Ask {
  let owed = 0
  for (const { account } of needs) owed |= account.how === 'exact' ? OWED.draw : OWED.keys
  return { needs, to, id, attempt, deadlineMs, sinceMs, session, owed, seq: 0, keySeq: 0 }
}

export class Asks {
  #requests: Ask[] = []

  get count(): number {
    return this.#requests.length
  }
  get all(): readonly Ask[] {
    return this.#requests
  }

  add(ask: Ask): void {
    this.#requests.push(ask)
    for (const { account } of ask.needs) account.waiting++
  }

  /** Removes the requests for which `isDone` returns true. */
  settle(over: (ask: Ask) => boolean): void {
    this.#requests = this.#requests.filter((ask) => {
      if (!over(ask)) return true
      for (const { account } of ask.needs) account.waiting--
      return false
    })
  }
}
