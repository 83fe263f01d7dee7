/** Tokens that this member has and may spend: of a quota, or of one key of it. */
import type { QuotaView } from '@leasehold/protocol'

export interface TokenBalance {
  /** Of the quota. */
  readonly name: string
  readonly view: QuotaView
  /** By which right a request is admitted from it. */
  readonly how: 'exact' | 'key'
  readonly free: number
  /** Tokens that are left, as far as is known here. */
  readonly remaining: number
  /** When the cluster may have so many, if they are not here and nobody else takes any. In the past: it may have them now. */
  untilMs(tokens: number): number
  /** Until one more token is left than now; 0: no more can be. */
  nextMs?(nowMs: number): number
  /** Until all of its tokens are there again, where more is known than what is left: a key may owe some. */
  fullInMs?(nowMs: number): number
  /** Requests that wait for tokens of it. */
  waiting: number
  /** Tokens that may be spent now. */
  freeAt(nowMs: number): number
  /** So many are free. */
  spend(tokens: number, nowMs: number): void
}
