/** Sales, support and deploys, as the plans guide describes them. One change is in flight at a time. */
import type { Client, QuotaSpecInput } from '@leasehold/client'
import type { ClientMachine } from '../env/client-machine.js'
import type { Prng } from '../env/prng.js'
import { assignmentAt } from './assignment.js'
import { checkBalance } from './balance.js'
import { type Business, PLANS } from './business.js'
import { dayOfMonth } from './calendar.js'
import type { Account, Setting } from './ledger.js'
import { changePlan, mayReport } from './plan-changes.js'
import { Webhooks } from './webhooks.js'

export const CUSTOMER_CHANGES = [
  'subscription',
  'repeated webhook',
  'plan, anchor and reset',
  'upgrade',
  'downgrade',
  'plan unassigned',
  'new anchor',
  'reset',
  'reset of the rates',
  'reset of the month',
  'reset of the day',
  'grant',
  'cancellation',
  'downgrade at renewal',
] as const
/** What can follow a change at renewal before it applies. */
export const FOLLOW_UPS = [
  'pending plan undone',
  'pending plan repeated',
  'pending plan replaced',
  'current plan assigned again',
] as const
export const DEPLOYS = ['new limits', 'plan removed', 'prune', 'no longer per-key', 'revert', 'rename'] as const
export type CustomerChange = (typeof CUSTOMER_CHANGES)[number]
export type FollowUp = (typeof FOLLOW_UPS)[number]
export type Deploy = (typeof DEPLOYS)[number]

/** A busy customer uses this up. */
const ALLOWANCE = 12_000
const TIMEOUT_MS = 60_000

export class Operator {
  /** A deploy has removed the quota, or made it shared. */
  isBroken = false
  readonly #business: Business
  readonly #rng: Prng
  readonly #webhooks: Webhooks
  #machine: ClientMachine | null = null
  #client!: Client
  #hasDailyAllowance = false

  constructor(business: Business, rng: Prng) {
    this.#business = business
    this.#rng = rng
    this.#webhooks = new Webhooks(business, rng)
  }

  /**
   * Call after each skip, before any fault. The requests of a session that has not learned the new cluster time would
   * be rejected as too old.
   */
  async restart(): Promise<void> {
    this.#machine?.exit()
    this.#machine = this.#business.cluster.createMachine('operator')
    this.#client = this.#machine.createClient({ name: 'operator', timeout: TIMEOUT_MS })
    await this.#client.listQuotas()
  }

  async change(change: CustomerChange, key: string): Promise<void> {
    if (this.isBroken || (change === 'reset of the day' && !this.#hasDailyAllowance)) return
    const { quota, ledger, calendar, dateMs } = this.#business
    const [account, client] = [{ quota, key }, this.#client]
    const plans = [...ledger.offered(quota).latest.keys()]
    const rank = Math.max(0, plans.indexOf(assignmentAt(ledger.assigned(account).latest, dateMs()).plan))
    await this.#counted(change, key, async () => {
      switch (change) {
        case 'subscription':
          return this.#webhooks.pay(client, account, this.#rng.pick(plans))
        case 'repeated webhook':
          return this.#webhooks.repeat(client, account)
        case 'plan, anchor and reset':
          await this.#assign(account, this.#rng.pick(plans.slice(1)))
          await this.#anchor(account, dayOfMonth(calendar.dayAt(dateMs())))
          return client.resetKey(quota, key, { only: 'month' })
        case 'upgrade':
          return this.#assign(account, plans[Math.min(rank + 1, plans.length - 1)]!)
        case 'downgrade':
          return this.#assign(account, plans[Math.max(rank - 1, 1)]!)
        case 'plan unassigned':
          return this.#assign(account, null)
        case 'cancellation':
          return this.#assignAtRenewal(account, null)
        case 'downgrade at renewal':
          return this.#assignAtRenewal(account, plans[Math.max(rank - 1, 1)]!)
        case 'new anchor':
          return this.#anchor(account, this.#rng.pick([1, 29, 30, 31, 1 + this.#rng.int(28), 1 + this.#rng.int(28)]))
        case 'reset':
          return client.resetKey(quota, key)
        case 'reset of the rates':
          return client.resetKey(quota, key, { only: 'rates' })
        case 'reset of the month':
          return client.resetKey(quota, key, { only: 'month' })
        case 'reset of the day':
          return client.resetKey(quota, key, { only: 'day' })
        case 'grant': {
          const charge = ledger.begin(account, null, dateMs())
          await client.grantTokens(quota, key, 1 + this.#rng.int(ALLOWANCE))
          return Object.assign(charge, { endMs: dateMs(), isAccepted: true, isGrant: true })
        }
      }
    })
  }

  /** Does nothing if the key has no pending plan, or if either of its plans is no longer offered. */
  async followUp(what: FollowUp | "period's end", key: string): Promise<void> {
    const { quota, ledger, cluster } = this.#business
    const [account, offer] = [{ quota, key }, ledger.offered(quota).latest]
    const { plan, pendingPlan } = ledger.assigned(account).latest
    if (this.isBroken || pendingPlan === null || !offer.has(plan) || !offer.has(pendingPlan.plan)) return
    const others = [...offer.keys()].filter((other) => other !== plan && other !== pendingPlan.plan)
    const change = {
      'pending plan undone': { plan, atRenewal: true },
      'pending plan repeated': { plan: pendingPlan.plan, atRenewal: true },
      'pending plan replaced': { plan: this.#rng.pick(others), atRenewal: true },
      'current plan assigned again': { plan, atRenewal: false },
      "period's end": { plan: pendingPlan.plan, atRenewal: false },
    }[what]
    await changePlan(this.#business, this.#client, account, change)
    cluster.count(what)
  }

  /** Call when no other call is in flight. */
  async checkBalances(keys: readonly string[]): Promise<void> {
    if (this.isBroken) return
    const { quota } = this.#business
    await Promise.all([...new Set(keys)].map((key) => checkBalance(this.#business, this.#client, { quota, key })))
  }

  /** While the quota is broken, every deploy is a revert. */
  async deploy(wanted: Deploy): Promise<void> {
    const deploy = this.isBroken ? 'revert' : wanted
    const { quota, ledger, customers } = this.#business
    const breaks = deploy === 'prune' || deploy === 'no longer per-key'
    // The invoice job can list such a quota only if its keys have records.
    if (breaks && !ledger.charges.some((charge) => charge.quota === quota && charge.takenAtMs !== undefined))
      await this.change('grant', customers[0]!)
    this.isBroken = breaks
    await this.#counted(deploy, null, () => {
      switch (deploy) {
        case 'new limits':
        case 'revert':
          return this.#setSpec(quota)
        case 'plan removed':
          return this.#removePlan(quota, this.#rng.pick(PLANS))
        case 'prune':
          return this.#client.deleteQuota(quota)
        case 'no longer per-key':
          return this.#client.setQuota(quota, { perKey: false, bandwidths: ['1000000/s'], allowances: [], plans: {} })
        case 'rename':
          return this.#rename(quota, `${quota}-v2`)
      }
    })
  }

  /** `key` is null if the change concerns every key. */
  async #counted(what: string, key: string | null, change: () => Promise<unknown>): Promise<void> {
    const { cluster, incidents, dateMs } = this.#business
    const startMs = dateMs()
    await change()
    cluster.count(what)
    incidents.push({ what, key, startMs, endMs: dateMs() })
  }

  async #record<T>(setting: Setting<T>, value: T, change: () => Promise<unknown>): Promise<void> {
    const { dateMs } = this.#business
    const startMs = dateMs()
    await change()
    setting.record(value, { startMs, endMs: dateMs() })
  }

  #assign(account: Account, plan: string | null): Promise<void> {
    return changePlan(this.#business, this.#client, account, { plan, atRenewal: false })
  }

  #assignAtRenewal(account: Account, plan: string | null): Promise<void> {
    return changePlan(this.#business, this.#client, account, { plan, atRenewal: true })
  }

  #anchor(account: Account, day: number): Promise<void> {
    const setting = this.#business.ledger.anchor(account)
    return this.#record(setting, day, () => this.#client.setKeyAnchor(account.quota, account.key, day))
  }

  /** At most one plan is ever missing. */
  async #removePlan(quota: string, plan: string): Promise<void> {
    const setting = this.#business.ledger.offered(quota)
    if (!PLANS.every((one) => setting.latest.has(one))) await this.#setSpec(quota)
    const offer = new Map(setting.latest)
    offer.delete(plan)
    return this.#record(setting, offer, () => this.#client.updateQuota(quota, { plans: { [plan]: null } }))
  }

  /** Rates and a daily allowance come and go. */
  #setSpec(quota: string): Promise<void> {
    const { ledger, calendar } = this.#business
    this.#hasDailyAllowance = this.#rng.chance(0.6)
    const offer = new Map<string | null, number>()
    const limitOf = (plan: string | null, rank: number) => {
      const tokens = ALLOWANCE * 2 ** rank + this.#rng.int(ALLOWANCE)
      offer.set(plan, tokens)
      const allowances = [`${tokens}/month`, ...(this.#hasDailyAllowance ? [`${tokens >> 1}/day`] : [])]
      return { allowances, bandwidths: this.#rng.chance(0.5) ? [`${tokens >> 1}/s`] : [] }
    }
    const spec = {
      perKey: true,
      timeZone: calendar.timeZone,
      ...limitOf(null, 0),
      plans: Object.fromEntries(PLANS.map((plan, rank) => [plan, limitOf(plan, rank)])),
    } as QuotaSpecInput
    return this.#record(ledger.offered(quota), offer, () => this.#client.setQuota(quota, spec))
  }

  /** Copies the customers from the cluster's listing, which must agree with the ledger. */
  async #rename(from: string, to: string): Promise<void> {
    const { ledger, customers, dateMs, cluster } = this.#business
    await this.#setSpec(to)
    const startMs = dateMs()
    const { assignments } = await this.#client.listAssignments(from)
    const span = { startMs, endMs: dateMs() }
    for (const key of customers) {
      const [old, account] = [
        { quota: from, key },
        { quota: to, key },
      ]
      const row = assignments.find((one) => one.key === key)
      const { plan = null, pendingPlan = null, anchor = null } = row ?? {}
      cluster.invariants.check(
        mayReport(ledger.assigned(old).latest, span, { plan, pendingPlan }) &&
          (anchor ?? 1) === ledger.anchor(old).latest,
        () => `${key} is listed as ${JSON.stringify(row)}, not as ${JSON.stringify(ledger.assigned(old).latest)}`,
      )
      if (anchor !== null) await this.#anchor(account, anchor)
      if (plan !== null) await this.#assign(account, plan)
      if (pendingPlan !== null) await this.#assignAtRenewal(account, pendingPlan.plan)
    }
    this.#business.quota = to
    await this.#client.deleteQuota(from)
  }
}
