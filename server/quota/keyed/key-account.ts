/** What this member knows of one key: tokens that whoever leads has granted from its bucket, and until when there are none. */
import type { QuotaView, TakeItem } from '@leasehold/protocol'
import { QUOTA_LIMITS as L } from '../limits.js'
import type { TokenBalance } from '../shared/token-balance.js'
import type { KeyedQuota } from './keyed-quota.js'
import { underPlan } from './plans.js'
import type { KeyShare } from './store/bucket-store.js'

export class KeyAccount implements TokenBalance {
  readonly how = 'key'
  readonly of: KeyedQuota
  readonly key: string
  /** Under which it is asked; undefined: the quota's own limit. */
  readonly plan: string | undefined
  /** As its plan has it. */
  readonly view: QuotaView
  askedMs: number
  free = 0
  /** Not used, and to be told with the next ask. */
  back = 0
  waiting = 0
  exhaustedUntilMs = 0
  /** In the bucket, as of the last answer. */
  #left = 0
  #toldMs = Number.NEGATIVE_INFINITY
  #heldUntilMs = 0
  #fullAtMs = 0

  constructor(of: KeyedQuota, { key, plan }: TakeItem, nowMs: number) {
    this.of = of
    this.key = key!
    this.plan = plan
    this.view = underPlan(of.view, plan)
    this.askedMs = nowMs
  }

  get name(): string {
    return this.of.name
  }
  get remaining(): number {
    return this.free + this.#left
  }

  untilMs(tokens: number): number {
    return tokens <= this.remaining ? 0 : this.exhaustedUntilMs
  }

  fullInMs(nowMs: number): number {
    return Math.ceil(Math.max(0, this.#fullAtMs - nowMs))
  }

  freeAt(nowMs: number): number {
    if (this.free > 0 && nowMs >= this.#heldUntilMs) {
      this.back += this.free
      this.free = 0
    }
    return this.free
  }

  spend(tokens: number): void {
    if (tokens > this.free) throw new Error(`quota ${this.name}: ${tokens} spent of ${this.free} under a key`)
    this.free -= tokens
  }

  /** Whether it is asked for again, although it was said to be used up: somebody may have given tokens back. */
  doubtful(nowMs: number): boolean {
    return nowMs - this.#toldMs >= L.keyBelievedMs
  }

  doubt(): void {
    this.#toldMs = Number.NEGATIVE_INFINITY
  }

  /** An answer of whoever leads. `pauseMs`: it is not asked again before, where it has nothing. */
  took({ granted, retryAfterMs, remaining, fullMs }: KeyShare, pauseMs: number, nowMs: number): void {
    this.freeAt(nowMs)
    this.free += granted
    this.#left = remaining
    this.#toldMs = nowMs
    this.#fullAtMs = nowMs + fullMs
    this.#heldUntilMs = nowMs + L.keyHeldMs
    this.exhaustedUntilMs = retryAfterMs > 0 ? nowMs + Math.max(retryAfterMs, pauseMs) : 0
  }
}
