/** Checks quota requests against this member's applied state: whether they are valid, and how much may be granted. */
import {
  burstOf,
  ERRORS,
  type ErrorCode,
  planOf,
  QUOTA_FORMAT,
  type QuotaView,
  TAKE,
  type TakeItem,
  type TakeRequest,
} from '@leasehold/protocol'
import type { Replica } from '../replica/index.js'
import { KeyAccount } from './keyed/key-account.js'
import { resolveKeyOverride } from './keyed/key-overrides.js'
import { underPlan } from './keyed/plans.js'
import { Account } from './shared/account.js'
import { chainOf } from './shared/accounts.js'
import type { Need } from './shared/pending-requests.js'

export interface Fault {
  readonly code: ErrorCode
  readonly message: string
  /** Set if the cost exceeds what can ever be taken at once: the cost, and that maximum. */
  readonly never?: readonly [cost: number, most: number]
}

export class Rules {
  readonly #replica: Replica

  constructor(replica: Replica) {
    this.#replica = replica
  }

  /** Validates a client's draw. Per-key quotas cannot be drawn from. */
  drawFault(quota: string, cost: number): Fault | null {
    if (this.#replica.state.quota(quota)?.spec.perKey !== true) return this.fault([{ quota, cost, key: null }])
    const message = `${quota} is a per-key quota, so its tokens cannot be prefetched: use admit(name, key)`
    return { code: 'INVALID_ARGUMENT', message }
  }

  /** Returns the request's items. The cost of an `upTo` take is lowered to the most that can be taken at once. */
  fitted({ mode, items }: TakeRequest): readonly TakeItem[] {
    const most = mode === TAKE.upTo ? this.fault(items)?.never?.[1] : undefined
    return most ? [{ ...items[0]!, cost: most }] : items
  }

  /** Returns why the items are invalid, or null if they are valid. */
  fault(items: readonly TakeItem[]): Fault | null {
    if (this.#replica.state.format < QUOTA_FORMAT) {
      return { code: 'UPGRADE_PENDING', message: ERRORS.UPGRADE_PENDING.help }
    }
    for (const item of items) {
      const { quota, cost, key, plan } = item
      const view = this.#replica.state.quota(quota)
      if (view === null) return { code: 'QUOTA_NOT_FOUND', message: `there is no quota ${quota}` }
      if (key !== null && !view.spec.perKey) return { code: 'INVALID_ARGUMENT', message: `${quota} takes no key` }
      if (key === null && view.spec.perKey) {
        return { code: 'INVALID_ARGUMENT', message: `${quota} is a per-key quota: specify a key` }
      }
      if (plan !== undefined && planOf(view.spec, plan) === undefined) {
        return { code: 'INVALID_ARGUMENT', message: `${quota} has no plan ${plan}` }
      }
      const own = resolveKeyOverride(this.#replica, item)
      const taken = own.quota === quota ? underPlan(view, own.plan) : this.#replica.state.quota(own.quota)
      if (taken === null) return { code: 'QUOTA_NOT_FOUND', message: `the key's own quota in ${quota} does not exist` }
      const most = this.mostOf(taken)
      if (cost > most && !taken.spec.shadow) return never(quota, cost, most)
    }
    return null
  }

  /**
   * Whether a cached rejection should be rechecked, because tokens may have been returned since. This allows at most
   * one draw per cycle for a shared quota, and one request to the leader per `keyRejectionTtlMs` for a key.
   */
  cameBack(needs: readonly Need[], nowMs: number): boolean {
    for (const { account, least } of needs) {
      const lacking = least - account.free
      if (lacking <= 0) continue
      if (account instanceof KeyAccount && account.doubtful(nowMs)) continue
      if (!(account instanceof Account) || nowMs - account.drawnMs < account.cycleMs) return false
      if (this.left(account.name) < lacking) return false
    }
    return true
  }

  /** The tokens available in the quota and all of its ancestors. */
  left(name: string): number {
    let left = Number.MAX_SAFE_INTEGER
    for (const { available } of chainOf(this.#replica, name)) left = Math.min(left, available)
    return left
  }

  /** Tokens that clients and other members hold, and may still return. */
  held({ name, unheld }: Account): number {
    return Math.max(0, ...chainOf(this.#replica, name).map(({ outstanding }) => outstanding - unheld))
  }

  /** The largest stock for a client that holds `own` tokens. All stocks together get at most half of each bucket. */
  stockMax(account: Account, own: number): number {
    let most = Number.MAX_SAFE_INTEGER
    for (const { available, outstanding } of chainOf(this.#replica, account.name)) {
      const others = Math.max(0, outstanding - account.unheld - own)
      most = Math.min(most, Math.floor((available + account.free + own + others) / 2) - others)
    }
    return most
  }

  /** The largest cost that can ever be taken at once: the smallest burst of the quota and its ancestors. */
  mostOf(view: QuotaView): number {
    let most = burstOf(view.spec)
    for (let { parent } = view.spec; parent !== null; ) {
      const above = this.#replica.state.quota(parent)
      if (above === null) break
      most = Math.min(most, burstOf(above.spec))
      parent = above.spec.parent
    }
    return most
  }
}

function never(name: string, cost: number, most: number): Fault {
  const message = `a cost of ${cost} can never be admitted: ${name} admits ${most} at once`
  return { code: 'INVALID_ARGUMENT', message, never: [cost, most] }
}
