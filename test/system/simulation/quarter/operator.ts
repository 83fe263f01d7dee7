/** Sales, support and deploys, as the plans guide describes them. One change is in flight at a time. */
import type { Client, QuotaSpecInput } from '@leasehold/client'
import type { ClientMachine } from '../env/client-machine.js'
import type { Prng } from '../env/prng.js'
import { type Business, PLANS } from './business.js'
import { dayOfMonth } from './calendar.js'
import type { Account, Setting } from './ledger.js'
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
] as const
export const DEPLOYS = ['new limits', 'plan removed', 'prune', 'no longer per-key', 'revert', 'rename'] as const
export type CustomerChange = (typeof CUSTOMER_CHANGES)[number]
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
    const plans = [null, ...ledger.offered(quota).latest]
    const rank = Math.max(0, plans.indexOf(ledger.assigned(account).latest))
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
          return Object.assign(charge, { endMs: dateMs(), isAccepted: true })
        }
      }
    })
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
          return this.#setSpec(quota, PLANS)
        case 'plan removed':
          return this.#setSpec(quota, PLANS.toSpliced(this.#rng.int(PLANS.length), 1))
        case 'prune':
          return this.#client.deleteQuota(quota, { keepUsage: true })
        case 'no longer per-key':
          return this.#client.setQuota(quota, { bandwidths: ['1000000/s'] })
        case 'rename':
          return this.#rename(quota, `${quota}-v2`)
      }
    })
  }

  /** Counts the change, and whether a reservation of the key, or if that is null of any key, was open throughout. */
  async #counted(what: string, key: string | null, change: () => Promise<unknown>): Promise<void> {
    const { cluster, reserved } = this.#business
    const open = [...reserved].filter((charge) => charge.key === (key ?? charge.key))
    await change()
    cluster.count(what)
    if (open.some((charge) => reserved.has(charge))) cluster.count(`reserved across: ${what}`)
  }

  async #record<T>(setting: Setting<T>, value: T, change: () => Promise<unknown>): Promise<void> {
    const { dateMs } = this.#business
    const startMs = dateMs()
    await change()
    setting.record(value, { startMs, endMs: dateMs() })
  }

  #assign(account: Account, plan: string | null): Promise<void> {
    const setting = this.#business.ledger.assigned(account)
    return this.#record(setting, plan, () => this.#client.setKeyPlan(account.quota, account.key, plan))
  }

  #anchor(account: Account, day: number): Promise<void> {
    const setting = this.#business.ledger.anchor(account)
    return this.#record(setting, day, () => this.#client.setKeyAnchor(account.quota, account.key, day))
  }

  /** Rates and a daily allowance come and go. */
  #setSpec(quota: string, plans: readonly string[]): Promise<void> {
    const { ledger, calendar } = this.#business
    this.#hasDailyAllowance = this.#rng.chance(0.6)
    const limitOf = (rank: number) => {
      const tokens = ALLOWANCE * 2 ** rank + this.#rng.int(ALLOWANCE)
      const allowances = [`${tokens}/month`, ...(this.#hasDailyAllowance ? [`${tokens >> 1}/day`] : [])]
      return { allowances, ...(this.#rng.chance(0.5) && { bandwidths: [`${tokens >> 1}/s`] }) }
    }
    const spec = {
      perKey: true,
      timeZone: calendar.timeZone,
      ...limitOf(0),
      plans: Object.fromEntries(plans.map((plan, rank) => [plan, limitOf(rank)])),
    } as QuotaSpecInput
    return this.#record(ledger.offered(quota), plans, () => this.#client.setQuota(quota, spec))
  }

  /** The ledger copies the customers from its own records, and the cluster from its listing. */
  async #rename(from: string, to: string): Promise<void> {
    const { ledger, customers, dateMs } = this.#business
    await this.#setSpec(to, PLANS)
    for (const { key, plan, anchor } of (await this.#client.listAssignments(from)).assignments) {
      await this.#client.setKeyPlan(to, key, plan)
      await this.#client.setKeyAnchor(to, key, anchor)
    }
    const span = { startMs: dateMs() - 1, endMs: dateMs() - 1 }
    for (const key of customers) {
      ledger.assigned({ quota: to, key }).record(ledger.assigned({ quota: from, key }).latest, span)
      ledger.anchor({ quota: to, key }).record(ledger.anchor({ quota: from, key }).latest, span)
    }
    this.#business.quota = to
    await this.#client.deleteQuota(from, { keepUsage: true })
  }
}
