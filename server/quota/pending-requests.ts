/** The requests that wait for tokens, in arrival order. A request is removed when it is answered or abandoned. */
import type { ReplyTarget } from './replies.js'
import type { TokenBalance } from './shared/token-balance.js'
import type { RateRequest } from './take/rate-request.js'

/** The tokens that a request needs from one account. */
export interface Need {
  readonly account: TokenBalance
  readonly tokens: number
  /** The smallest grant that is useful. Equal to `tokens` if the request names several quotas. */
  readonly least: number
  /** Set if a client is filling its buffer: it wants to hold `tokens` in total, for calls that cost up to `cost`. */
  readonly buffer?: { readonly tokens: number; readonly cost: number }
}

interface Tokens {
  readonly needs: readonly Need[]
  readonly deadlineMs: number
  readonly sinceMs: number
  /** When it last began to wait for the leader's buckets. */
  askedMs: number
  /** The responses that it still waits for, as a bit set of AWAITING. */
  awaiting: number
  /** The sequence number of the draw that demands its tokens, or 0 if none does yet. */
  drawSeq: number
  /** The sequence number of the per-key batch that includes it, or 0 if none does yet. */
  keySeq: number
}

export interface TakeTokens extends Tokens {
  readonly take: RateRequest
  readonly session: null
  readonly target: null
}

/** A draw by a client, which will spend the tokens itself. */
export interface DrawTokens extends Tokens {
  readonly take: null
  readonly session: object
  readonly target: ReplyTarget
}

export type TokenRequest = TakeTokens | DrawTokens

export const AWAITING = { draw: 1, keys: 2 } as const

export const awaitedFor = ({ how }: TokenBalance): number => (how === 'exact' ? AWAITING.draw : AWAITING.keys)

export function newTakeTokens(needs: readonly Need[], take: RateRequest, sinceMs: number): TakeTokens {
  const { deadlineMs } = take
  let awaiting = 0
  for (const { account } of needs) awaiting |= awaitedFor(account)
  return {
    needs,
    deadlineMs,
    sinceMs,
    askedMs: sinceMs,
    take,
    session: null,
    target: null,
    awaiting,
    drawSeq: 0,
    keySeq: 0,
  }
}

export function newDrawTokens(
  need: Need,
  session: object,
  target: ReplyTarget,
  deadlineMs: number,
  sinceMs: number,
): DrawTokens {
  return {
    needs: [need],
    deadlineMs,
    sinceMs,
    askedMs: sinceMs,
    take: null,
    session,
    target,
    awaiting: AWAITING.draw,
    drawSeq: 0,
    keySeq: 0,
  }
}

export class PendingTokenRequests {
  readonly #requests = new Set<TokenRequest>()
  readonly #onRemoved: (request: TokenRequest) => void

  constructor(onRemoved: (request: TokenRequest) => void) {
    this.#onRemoved = onRemoved
  }

  get count(): number {
    return this.#requests.size
  }
  get all(): ReadonlySet<TokenRequest> {
    return this.#requests
  }

  add(request: TokenRequest): void {
    this.#requests.add(request)
    for (const { account } of request.needs) account.waiting++
    if (request.take !== null) request.take.leave = () => this.remove(request)
  }

  remove(request: TokenRequest): void {
    if (!this.#requests.delete(request)) return
    for (const { account } of request.needs) account.waiting--
    this.#onRemoved(request)
  }

  /** Removes the requests for which `isDone` returns true. It may answer them. */
  removeIf(isDone: (request: TokenRequest) => boolean): void {
    for (const request of [...this.#requests]) if (this.#requests.has(request) && isDone(request)) this.remove(request)
  }
}
