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
 *
 * Queued takes keep a parent's bucket empty, so a sibling's take that does not wait would find no tokens, whatever its
 * guarantee. A quota with a guarantee therefore has headroom: its unused share of the refill, which the queued takes of
 * other quotas leave in the bucket. They lose no refill, because the bucket stays far from full.
 */
import { burstOf, type Draw, type Priority, type QuotaView, type Reserved, tokensPerMsOf } from '@leasehold/protocol'
import type { DrawResult as AppliedDraw } from '../../machine/index.js'
import { REPLICA_LIMITS } from '../limits.js'

/** A nearly full bucket fills within this time, which bounds how long a take's full credit holds up the others. */
const NEARLY_FULL_MS = 1_000

/** One member's last draw of one quota. */
interface LastDraw {
  readonly tokens: number
  /** The smallest grant that any of its demands could use. */
  readonly minGrant: number
  readonly atMs: number
  readonly seq: number
  readonly demands: number
  /** The member's oldest queued takes that were not granted yet, oldest first. */
  waiters: readonly QueuedTake[]
}

interface QueuedTake {
  readonly member: string
  readonly cost: number
  readonly sinceMs: number
}

interface Weights {
  readonly weight: number
  readonly guaranteed: number
}

/** A quota that was drawn from recently. */
interface ActiveQuota {
  readonly quota: string
  readonly weight: number
  /** Its guaranteed fraction of the root's refill: 0 to 1. */
  readonly guaranteed: number
  /** The root of its quota tree, whose tokens all descendants share. */
  readonly root: string
  /** The lowest refill rate on the path to the root. */
  readonly tokensPerMs: number
  /** The tokens available on that path if its smallest bucket is nearly full; otherwise 0. */
  readonly surplus: number
  /** False if it, or an ancestor, is limited to its guaranteed fraction. */
  readonly borrows: boolean
  /** By member. */
  readonly lastDraws: Map<string, LastDraw>
  /** When its oldest queued take was last granted. The next one earns credit from then on. */
  servedMs: number
  /** The smallest burst on the path to the root. */
  readonly burst: number
  readonly drawnMs: number
  /** The part of its guaranteed refill that it had not been granted at `unusedMs`. */
  unused: number
  unusedMs: number
}

export class AbsentMemberReserve {
  readonly #view: (quota: string) => QuotaView | null
  readonly #active = new Map<string, ActiveQuota>()

  constructor(view: (quota: string) => QuotaView | null) {
    this.#view = view
  }

  clear(): void {
    this.#active.clear()
  }

  /** Records `draws`, and returns the tokens to reserve for other members in the same quota trees. */
  reserve(draws: readonly Draw[], nowMs: number): readonly Reserved[] {
    const roots = new Set<string>()
    for (const { member, seq, wants } of draws) {
      for (const { quota, demands, waitedMs = [] } of wants) {
        if (demands.length === 0) {
          const last = this.#active.get(quota)?.lastDraws.get(member)
          if (last !== undefined) last.waiters = []
          continue
        }
        const waiters = demands
          .slice(0, waitedMs.length)
          .map(([, , cost], index) => ({ member, cost: Math.max(1, cost), sinceMs: nowMs - waitedMs[index]! }))
        const tokens = demands.reduce((sum, [count]) => sum + count, 0)
        const minGrant = Math.max(1, Math.min(...demands.map(([, , fewest]) => fewest)))
        const active = this.#refresh(quota, nowMs)
        active.lastDraws.set(member, { tokens, minGrant, atMs: nowMs, seq, demands: demands.length, waiters })
        roots.add(active.root)
      }
    }
    const weights = this.#sumWeights(nowMs)
    const reserved: Reserved[] = []
    const headrooms = this.#headrooms(roots, nowMs)
    for (const active of this.#active.values()) {
      if (!roots.has(active.root) || reserved.length >= REPLICA_LIMITS.reservedMax) continue
      const sharePerMs = (active.tokensPerMs * refillShare(active, weights.get(active.root)!)) / active.lastDraws.size
      let kept = 0
      for (const { tokens, minGrant, atMs } of active.lastDraws.values()) {
        const refilled = Math.min(tokens, sharePerMs * (nowMs - atMs))
        if (refilled >= minGrant) kept += refilled
      }
      const headroom = headrooms.get(active)
      if (headroom !== undefined) {
        // A reserve is withheld from the quota's own demands too.
        const wanted = draws.reduce((sum, draw) => sum + (partOf(draw, active)?.tokens ?? 0), 0)
        kept = wanted > 0 ? headroom - wanted : Math.max(kept, headroom)
      }
      if (kept >= 1) reserved.push({ quota: active.quota, tokens: Math.floor(kept) })
    }
    return reserved
  }

  /**
   * The queued takes in the trees that `draws` draw from, oldest first. Call after `reserve`. The oldest of each quota
   * earns credit: its quota's share of the refill, or half of that if the quota has other demands, to serve those too.
   */
  priorities(draws: readonly Draw[], nowMs: number): readonly Priority[] {
    const roots = new Set(draws.flatMap(({ wants }) => wants.map(({ quota }) => this.#active.get(quota)?.root)))
    const weights = this.#sumWeights(nowMs)
    const headrooms = this.#headrooms(roots, nowMs)
    const rootsWithHeadroom = new Set([...headrooms.keys()].map(({ root }) => root))
    const found: { readonly sinceMs: number; readonly priority: Priority }[] = []
    for (const active of this.#active.values()) {
      const waiter = roots.has(active.root) ? oldestTake(active) : null
      if (waiter === null) continue
      const { member, cost, sinceMs } = waiter
      const all = weights.get(active.root)!
      const alone = active.lastDraws.size === 1 && active.lastDraws.get(member)!.demands === 1
      const share = (active.borrows ? refillShare(active, all) : active.guaranteed) * (alone ? 1 : 0.5)
      const earned = Math.floor(active.tokensPerMs * share * (nowMs - Math.max(sinceMs, active.servedMs)))
      // With no sibling quota to be fair to, it gets the very next token: one-token takes are served in exact order.
      const first = active.borrows && all.weight === active.weight && !rootsWithHeadroom.has(active.root) ? 1 : 0
      // If the others leave their half unused, the bucket would be full, and lose refill, before the credit is earned.
      const unused = first === 1 && active.surplus > earned + first
      const credit = unused ? cost : Math.min(cost, earned + first)
      found.push({ sinceMs, priority: { member, quota: active.quota, cost, credit } })
      for (const draw of draws) {
        const other = draw.member === member ? undefined : active.lastDraws.get(draw.member)?.waiters[0]
        if (other !== undefined)
          found.push({
            sinceMs: other.sinceMs,
            priority: { member: other.member, quota: active.quota, cost: other.cost, credit: 0 },
          })
      }
    }
    // A single token cannot be divided by percent, so a sibling in the same allocation could win it.
    for (const [active, headroom] of headrooms) {
      let left = headroom
      for (const draw of draws) {
        const { member } = draw
        const cost = partOf(draw, active)?.minGrant ?? Number.POSITIVE_INFINITY
        if (cost > left) continue
        left -= cost
        found.push({ sinceMs: nowMs, priority: { member, quota: active.quota, cost, credit: cost } })
      }
    }
    found.sort((a, b) => a.sinceMs - b.sinceMs)
    return found.slice(0, REPLICA_LIMITS.reservedMax).map(({ priority }) => priority)
  }

  /** Removes the queued takes that an applied draw has satisfied. */
  onApplied({ member, seq, outcomes }: AppliedDraw, nowMs: number): void {
    for (const { quota, granted } of outcomes) {
      const active = this.#active.get(quota)
      const last = active?.lastDraws.get(member)
      if (active === undefined || last?.seq !== seq) continue
      active.unused = Math.max(0, unusedAt(active, nowMs) - granted)
      active.unusedMs = nowMs
      const oldest = oldestTake(active)
      // The member assigns the tokens in the same way.
      let left = granted
      last.waiters = last.waiters.filter(({ cost }) => {
        if (cost > left) return true
        left -= cost
        return false
      })
      if (oldestTake(active) !== oldest) active.servedMs = nowMs
    }
  }

  /** The headroom of each quota in these trees that has a guarantee, if takes of another quota are queued there. */
  #headrooms(roots: ReadonlySet<string | undefined>, nowMs: number): ReadonlyMap<ActiveQuota, number> {
    const headrooms = new Map<ActiveQuota, number>()
    const inTrees = [...this.#active.values()].filter(({ root }) => roots.has(root))
    const guaranteed = inTrees.filter(hasHeadroom)
    if (guaranteed.length === 0) return headrooms
    const queued = inTrees
      .map((other) => ({ other, cost: oldestTake(other)?.cost ?? 0 }))
      .filter(({ cost }) => cost > 0)
    const keptByRoot = new Map<string, number>()
    for (const active of guaranteed) {
      const { root, burst } = active
      let cost = 0
      for (const one of queued) if (one.other !== active && one.other.root === root) cost = Math.max(cost, one.cost)
      // All headrooms together take at most half of the room that the largest queued take leaves.
      const kept = keptByRoot.get(root) ?? 0
      const tokens = Math.floor(Math.min(unusedAt(active, nowMs), (burst - cost) / 2 - kept))
      if (cost === 0 || tokens < 1) continue
      headrooms.set(active, tokens)
      keptByRoot.set(root, kept + tokens)
    }
    return headrooms
  }

  /** Sums the weights of the active quotas under each root. Also forgets members that have not drawn recently. */
  #sumWeights(nowMs: number): ReadonlyMap<string, Weights> {
    const weights = new Map<string, Weights>()
    for (const active of this.#active.values()) {
      const { quota, root, weight, guaranteed, lastDraws } = active
      for (const [member, { atMs }] of lastDraws)
        if (nowMs - atMs >= REPLICA_LIMITS.drawRecentMs) lastDraws.delete(member)
      if (lastDraws.size > 0) {
        const all = weights.get(root) ?? { weight: 0, guaranteed: 0 }
        weights.set(root, { weight: all.weight + weight, guaranteed: all.guaranteed + guaranteed })
      } else if (!hasHeadroom(active) || nowMs - active.drawnMs >= REPLICA_LIMITS.headroomRecentMs)
        this.#active.delete(quota)
    }
    return weights
  }

  /** Creates or refreshes a quota's record from its current spec. */
  #refresh(quota: string, nowMs: number): ActiveQuota {
    let root = quota
    let tokensPerMs = Number.POSITIVE_INFINITY
    let guaranteed = 1
    let borrows = true
    let [available, burst] = [Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY]
    const own = this.#view(quota)
    for (let view = own; view !== null; view = view.spec.parent === null ? null : this.#view(view.spec.parent)) {
      root = view.name
      borrows &&= view.spec.borrow
      available = Math.min(available, view.available)
      burst = Math.min(burst, burstOf(view.spec))
      tokensPerMs = Math.min(tokensPerMs, tokensPerMsOf(view.spec))
      if (view.spec.parent !== null) guaranteed *= view.spec.guaranteedPercent / 100
    }
    if (root === quota) guaranteed = 0
    const {
      lastDraws = new Map<string, LastDraw>(),
      servedMs = Number.NEGATIVE_INFINITY,
      unused = 0,
      unusedMs = nowMs,
    } = this.#active.get(quota) ?? {}
    const weight = own?.spec.weight ?? 1
    const active = {
      quota,
      weight,
      guaranteed,
      root,
      tokensPerMs: own === null ? 0 : tokensPerMs,
      surplus: own !== null && burst - available <= Math.min(burst / 2, tokensPerMs * NEARLY_FULL_MS) ? available : 0,
      borrows,
      lastDraws,
      servedMs,
      burst,
      drawnMs: nowMs,
      unused,
      unusedMs,
    }
    this.#active.set(quota, active)
    return active
  }
}

/** A quota's share of the refill at the root of its tree: 0 to 1. */
function refillShare({ weight, guaranteed }: Weights, all: Weights): number {
  const byWeight = (Math.max(0, 1 - all.guaranteed) * weight) / all.weight
  // If a quota and its descendant are both drawn from, the same tokens are guaranteed to both.
  return (guaranteed + byWeight) / Math.max(1, all.guaranteed)
}

/** Headroom is at most the guaranteed refill during `drawRecentMs`, like the reserve of an absent member. */
const unusedMax = ({ guaranteed, tokensPerMs }: ActiveQuota): number =>
  guaranteed * tokensPerMs * REPLICA_LIMITS.drawRecentMs

const hasHeadroom = (active: ActiveQuota): boolean => unusedMax(active) >= 1

function unusedAt(active: ActiveQuota, nowMs: number): number {
  const { unused, unusedMs, guaranteed, tokensPerMs } = active
  return Math.min(unusedMax(active), unused + guaranteed * tokensPerMs * (nowMs - unusedMs))
}

/** What a recorded draw demands from the quota. */
function partOf({ member, seq }: Draw, { lastDraws }: ActiveQuota): LastDraw | undefined {
  const last = lastDraws.get(member)
  return last?.seq === seq ? last : undefined
}

function oldestTake({ lastDraws }: ActiveQuota): QueuedTake | null {
  let oldest: QueuedTake | null = null
  for (const { waiters } of lastDraws.values()) {
    const waiter = waiters[0]
    if (waiter !== undefined && (oldest === null || waiter.sinceMs < oldest.sinceMs)) oldest = waiter
  }
  return oldest
}
