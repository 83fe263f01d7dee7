/**
 * Divides scarce quota tokens by exact weighted max-min fairness, from the root of each quota tree down.
 *
 * A quota's tokens are split among its children, each demanding the total of its subtree: guaranteed shares first, then
 * the rest by weight. Demands on the quota itself count as one more child of weight 1, and split that share by their
 * own weights. No demand gets more than its quota and every ancestor has. Finally, shares too small to use are
 * redistributed (minimum-grant.ts).
 */
import { type Priority, type Reserved, share, type Want } from '@leasehold/protocol'
import { type DemandState, grant, leftIn, type QuotaNode } from './demand-tree.js'
import { enforceMinimumGrant } from './minimum-grant.js'
import { availableOf, type Quota } from './quota.js'
import type { Quotas } from './quotas.js'

/** The result for one want. */
export interface Share {
  tokens: number
  /** The smallest shortfall among the want's demands, or 0 if all were met. */
  shortfall: number
  /** Tokens that the want could have had in addition. */
  left: number
  /** See DrawOutcome.contended. */
  contended: boolean
}

const DIRECT_WEIGHT = 1

export class FairShare {
  readonly #quotas: Quotas
  readonly #nodes = new Map<string, QuotaNode>()
  readonly #roots: QuotaNode[] = []
  readonly #allDemands: DemandState[] = []
  /** Each want's node, or null if its quota is missing or per-key. */
  readonly #wants: (QuotaNode | null)[] = []
  /** The demands of each want, by member and quota. */
  readonly #demandsByWant = new Map<string, readonly DemandState[]>()

  constructor(quotas: Quotas) {
    this.#quotas = quotas
  }

  /** Adds a want. Wants are numbered from 0 in call order. One for a missing or per-key quota gets nothing. */
  addWant(member: string, { quota: name, demands }: Want): void {
    const quota = this.#quotas.get(name)
    const node = quota === null || quota.spec.perKey ? null : this.#nodeOf(quota)
    const want = this.#wants.push(node) - 1
    if (node === null) return
    const from = this.#allDemands.length
    for (const [tokens, weight, least] of demands) {
      if (tokens === 0) continue
      const demand = {
        node,
        want,
        tokens,
        weight,
        least: Math.min(Math.max(1, least), tokens),
        credit: 0,
        whole: false,
        granted: 0,
      }
      node.demands.push(demand)
      this.#allDemands.push(demand)
    }
    this.#demandsByWant.set(`${member} ${name}`, this.#allDemands.slice(from))
  }

  /**
   * Sets tokens aside for one demand. They stay in the buckets until it can be met in full. Call after `addWant` and
   * before `reserve`.
   */
  prioritize({ member, quota: name, cost, credit }: Priority): void {
    const quota = this.#quotas.get(name)
    if (quota === null || quota.spec.perKey) return
    const chain = chainOf(this.#nodeOf(quota))
    const demands = this.#demandsByWant.get(`${member} ${name}`) ?? []
    for (const one of demands) one.whole = true
    const [demand] = demands
    const tokens = Math.min(credit, demand?.least ?? cost, ...chain.map(({ available }) => available))
    for (const node of chain) {
      if (node.available < cost) node.contended = true
      node.available -= tokens
    }
    if (demand === undefined) return
    demand.credit += tokens
    demand.tokens -= tokens
    demand.least -= tokens
  }

  /** Withholds tokens from all demands in this round. */
  reserve({ quota: name, tokens }: Reserved): void {
    const quota = this.#quotas.get(name)
    if (quota === null || quota.spec.perKey) return
    for (const node of chainOf(this.#nodeOf(quota))) node.available = Math.max(0, node.available - tokens)
  }

  /** Returns each want's share. `rotation` picks who goes first if not all can be served; vary it between calls. */
  shares(rotation: number): readonly Share[] {
    for (const root of this.#roots) {
      computeDemand(root)
      distribute(root, root.demand, root.available)
    }
    enforceMinimumGrant(this.#allDemands, rotation)
    const shares = this.#wants.map(
      (node): Share => ({
        tokens: 0,
        shortfall: 0,
        left: node === null ? 0 : leftIn(node),
        contended: chainOf(node).some(({ contended }) => contended),
      }),
    )
    for (const { want, tokens, least, credit, granted } of this.#allDemands) {
      const one = shares[want]!
      one.tokens += granted < least ? granted : granted + credit
      if (granted === tokens) continue
      // A greedy caller gets a longer retry delay than a modest one. Otherwise its frequent draws would starve others.
      const shortfall = (granted < least ? least + credit : tokens) - granted
      one.shortfall = one.shortfall === 0 ? shortfall : Math.min(one.shortfall, shortfall)
    }
    return shares
  }

  #nodeOf(quota: Quota): QuotaNode {
    const known = this.#nodes.get(quota.name)
    if (known !== undefined) return known
    const [, above] = this.#quotas.chain(quota)
    const parent = above === undefined ? null : this.#nodeOf(above)
    const node: QuotaNode = {
      quota,
      parent,
      children: [],
      demands: [],
      demand: 0,
      available: availableOf(quota),
      left: 0,
      outstanding: quota.outstanding,
      contended: false,
    }
    this.#nodes.set(quota.name, node)
    ;(parent?.children ?? this.#roots).push(node)
    return node
  }
}

const chainOf = (node: QuotaNode | null): readonly QuotaNode[] => (node === null ? [] : [node, ...chainOf(node.parent)])
const sum = (numbers: readonly number[]): number => numbers.reduce((all, one) => all + one, 0)
const wantedBy = ({ demands }: QuotaNode): number => demands.reduce((all, { tokens }) => all + tokens, 0)

/** Computes each node's demand bottom-up, capped at its available tokens. */
function computeDemand(node: QuotaNode): void {
  let wanted = wantedBy(node)
  for (const child of node.children) {
    computeDemand(child)
    wanted += child.demand
  }
  node.demand = Math.min(wanted, node.available)
}

/** Distributes `tokens`, at most the subtree's demand, top-down. `ceiling` is the most that the subtree may get. */
function distribute(node: QuotaNode, tokens: number, ceiling: number): void {
  const { children, demands } = node
  node.left = ceiling
  const base = tokens < node.demand ? tokens : node.available
  const guaranteed = children.map(({ quota }) => floorPercent(base, quota.spec.guaranteedPercent))
  const first = children.map(({ demand }, at) => Math.min(demand, guaranteed[at]!))
  const more = children.map(({ quota, demand }, at) => (quota.spec.borrow ? demand - first[at]! : 0))
  const weights = children.map(({ quota }) => quota.spec.weight)
  const direct = Math.min(wantedBy(node), tokens)
  const rest = share(tokens - sum(first), [...more, direct], [...weights, DIRECT_WEIGHT])
  for (const [at, child] of children.entries()) {
    const ceiling = child.quota.spec.borrow ? child.available : Math.min(child.available, guaranteed[at]!)
    distribute(child, first[at]! + rest[at]!, ceiling)
  }
  const own = share(
    rest[children.length]!,
    demands.map((demand) => demand.tokens),
    demands.map(({ weight }) => weight),
  )
  for (const [at, demand] of demands.entries()) grant(demand, own[at]!)
}

/** Exact, because percent * tokens is below 2^53 for any bucket. */
const floorPercent = (tokens: number, percent: number): number => Math.floor((tokens * percent) / 100)
