/**
 * Computes the quota tokens that the leader reserves for members that drew recently but are absent from the current
 * allocation. Without a reserve, the member that draws most often would take the whole refill, however fair each
 * single allocation is.
 *
 * An absent member's reserve is its share of the refill since its last draw, capped at what it requested then, and
 * zero if that is too little to be useful. The state machine leaves reserved tokens in the bucket. The reserve is an
 * estimate, lives only in the leader's memory, and never grants anything.
 *
 * The leader also tracks each quota's oldest queued take, across members. That take earns credit as the bucket
 * refills, and the state machine sets the credit aside for it, so smaller requests cannot starve it.
 */
import { type Draw, type Priority, type QuotaView, type Reserved, tokensPerMsOf } from '@leasehold/protocol'
import type { Drawn as AppliedDraw } from '../../machine/index.js'
import { REPLICA_LIMITS } from '../limits.js'

/** One member's last draw of one quota. */
interface Drawer {
  readonly tokens: number
  /** The smallest grant that any of its claims could use. */
  readonly least: number
  readonly atMs: number
  readonly seq: number
  readonly claims: number
  /** The member's oldest queued takes that were not granted yet, oldest first. */
  waiters: readonly Waiter[]
}

interface Waiter {
  readonly member: string
  readonly cost: number
  readonly sinceMs: number
}

interface Weights {
  readonly weight: number
  readonly guaranteed: number
}

/** A quota that was drawn from recently. */
interface Drawn {
  readonly quota: string
  readonly weight: number
  /** Its guaranteed fraction of the root's refill: 0 to 1. */
  readonly guaranteed: number
  /** The root of its quota tree, whose tokens all descendants share. */
  readonly top: string
  /** The lowest refill rate on the path to the root. */
  readonly tokensPerMs: number
  /** False if it, or an ancestor, is limited to its guaranteed fraction. */
  readonly borrows: boolean
  /** By member. */
  readonly drawers: Map<string, Drawer>
  /** When its oldest queued take was last granted. The next one earns credit from then on. */
  servedMs: number
}

export class Reserves {
  readonly #view: (quota: string) => QuotaView | null
  readonly #active = new Map<string, Drawn>()

  constructor(view: (quota: string) => QuotaView | null) {
    this.#view = view
  }

  clear(): void {
    this.#active.clear()
  }

  /** Records `draws`, and returns the tokens to reserve for other members in the same quota trees. */
  beside(draws: readonly Draw[], nowMs: number): readonly Reserved[] {
    const tops = new Set<string>()
    for (const { member, seq, wants } of draws) {
      for (const { quota, claims, waitedMs = [] } of wants) {
        if (claims.length === 0) {
          const drawer = this.#active.get(quota)?.drawers.get(member)
          if (drawer !== undefined) drawer.waiters = []
          continue
        }
        const waiters = claims
          .slice(0, waitedMs.length)
          .map(([, , cost], index) => ({ member, cost: Math.max(1, cost), sinceMs: nowMs - waitedMs[index]! }))
        const tokens = claims.reduce((sum, [count]) => sum + count, 0)
        const least = Math.max(1, Math.min(...claims.map(([, , fewest]) => fewest)))
        const drawn = this.#refresh(quota)
        drawn.drawers.set(member, { tokens, least, atMs: nowMs, seq, claims: claims.length, waiters })
        tops.add(drawn.top)
      }
    }
    const weights = this.#sumWeights(nowMs)
    const reserved: Reserved[] = []
    for (const one of this.#active.values()) {
      if (!tops.has(one.top) || reserved.length >= REPLICA_LIMITS.reservedMax) continue
      const sharePerMs = (one.tokensPerMs * partOf(one, weights.get(one.top)!)) / one.drawers.size
      let kept = 0
      for (const { tokens, least, atMs } of one.drawers.values()) {
        const flowed = Math.min(tokens, sharePerMs * (nowMs - atMs))
        if (flowed >= least) kept += flowed
      }
      if (kept >= 1) reserved.push({ quota: one.quota, tokens: Math.floor(kept) })
    }
    return reserved
  }

  /**
   * The queued takes in the trees that `draws` draw from, oldest first. Call after `reserve`. The oldest of each quota
   * earns credit: its quota's share of the refill, or half of that if the quota has other claims, to serve those too.
   */
  priorities(draws: readonly Draw[], nowMs: number): readonly Priority[] {
    const tops = new Set(draws.flatMap(({ wants }) => wants.map(({ quota }) => this.#active.get(quota)?.top)))
    const weights = this.#sumWeights(nowMs)
    const found: { readonly sinceMs: number; readonly priority: Priority }[] = []
    for (const one of this.#active.values()) {
      const waiter = tops.has(one.top) ? oldestOf(one) : null
      if (waiter === null) continue
      const { member, cost, sinceMs } = waiter
      const all = weights.get(one.top)!
      const alone = one.drawers.size === 1 && one.drawers.get(member)!.claims === 1
      const part = (one.borrows ? partOf(one, all) : one.guaranteed) * (alone ? 1 : 0.5)
      const earned = Math.floor(one.tokensPerMs * part * (nowMs - Math.max(sinceMs, one.servedMs)))
      // With no sibling quota to be fair to, it gets the very next token: one-token takes are served in exact order.
      const first = one.borrows && all.weight === one.weight ? 1 : 0
      found.push({ sinceMs, priority: { member, quota: one.quota, cost, credit: Math.min(cost, earned + first) } })
      for (const draw of draws) {
        const other = draw.member === member ? undefined : one.drawers.get(draw.member)?.waiters[0]
        if (other !== undefined)
          found.push({
            sinceMs: other.sinceMs,
            priority: { member: other.member, quota: one.quota, cost: other.cost, credit: 0 },
          })
      }
    }
    found.sort((a, b) => a.sinceMs - b.sinceMs)
    return found.slice(0, REPLICA_LIMITS.reservedMax).map(({ priority }) => priority)
  }

  /** Removes the queued takes that an applied draw has satisfied. */
  applied({ member, seq, outcomes }: AppliedDraw, nowMs: number): void {
    for (const { quota, granted } of outcomes) {
      const one = this.#active.get(quota)
      const drawer = one?.drawers.get(member)
      if (one === undefined || drawer?.seq !== seq) continue
      const oldest = oldestOf(one)
      // The member assigns the tokens in the same way.
      let left = granted
      drawer.waiters = drawer.waiters.filter(({ cost }) => {
        if (cost > left) return true
        left -= cost
        return false
      })
      if (oldestOf(one) !== oldest) one.servedMs = nowMs
    }
  }

  /** Sums the weights of the active quotas under each root. Also forgets members that have not drawn recently. */
  #sumWeights(nowMs: number): ReadonlyMap<string, Weights> {
    const weights = new Map<string, Weights>()
    for (const { quota, top, weight, guaranteed, drawers } of this.#active.values()) {
      for (const [member, { atMs }] of drawers) if (nowMs - atMs >= REPLICA_LIMITS.drawLatelyMs) drawers.delete(member)
      if (drawers.size === 0) this.#active.delete(quota)
      else {
        const all = weights.get(top) ?? { weight: 0, guaranteed: 0 }
        weights.set(top, { weight: all.weight + weight, guaranteed: all.guaranteed + guaranteed })
      }
    }
    return weights
  }

  /** Creates or refreshes a quota's record from its current spec. */
  #refresh(quota: string): Drawn {
    let top = quota
    let tokensPerMs = Number.POSITIVE_INFINITY
    let guaranteed = 1
    let borrows = true
    const own = this.#view(quota)
    for (let view = own; view !== null; view = view.spec.parent === null ? null : this.#view(view.spec.parent)) {
      top = view.name
      borrows &&= view.spec.borrow
      tokensPerMs = Math.min(tokensPerMs, tokensPerMsOf(view.spec))
      if (view.spec.parent !== null) guaranteed *= view.spec.guaranteedPercent / 100
    }
    if (top === quota) guaranteed = 0
    const { drawers = new Map<string, Drawer>(), servedMs = Number.NEGATIVE_INFINITY } = this.#active.get(quota) ?? {}
    const weight = own?.spec.weight ?? 1
    const drawn = {
      quota,
      weight,
      guaranteed,
      top,
      tokensPerMs: own === null ? 0 : tokensPerMs,
      borrows,
      drawers,
      servedMs,
    }
    this.#active.set(quota, drawn)
    return drawn
  }
}

/** A quota's share of the refill at the root of its tree: 0 to 1. */
function partOf({ weight, guaranteed }: Weights, all: Weights): number {
  const byWeight = (Math.max(0, 1 - all.guaranteed) * weight) / all.weight
  // If a quota and its descendant are both drawn from, the same tokens are guaranteed to both.
  return (guaranteed + byWeight) / Math.max(1, all.guaranteed)
}

function oldestOf({ drawers }: Drawn): Waiter | null {
  let oldest: Waiter | null = null
  for (const { waiters } of drawers.values()) {
    const waiter = waiters[0]
    if (waiter !== undefined && (oldest === null || waiter.sinceMs < oldest.sinceMs)) oldest = waiter
  }
  return oldest
}
