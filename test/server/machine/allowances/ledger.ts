/**
 * Seeded histories in which callers settle their own takes, checked against a ledger that has a line for each take.
 * The ledger knows the order of the log, and the machine only the `takenAtMs` of a settle. Their reports must agree.
 *
 * A take is left unsettled if one of the exceptions in protocol/spec/guarantees.md applies to it (see `#isExact`).
 */
import { deepStrictEqual, ok } from 'node:assert'
import {
  OP,
  PERIODS,
  type Period,
  type PlanUsage,
  SUBSCRIPTION_FORMAT,
  USAGE_RECORD_FORMAT,
  type UsageItem,
  type UsageTake,
} from '@leasehold/protocol'
import { seededDraw } from '../../../support/random.js'
import { register } from '../driver.js'
import { remove } from '../quotas/fixture.js'
import {
  AllowanceFixture,
  adjust,
  checkAmounts,
  itemOf,
  MONTH_MS,
  reverse,
  setKeyed,
  subscribe,
  take,
} from './fixture.js'

const KEYS = ['a', 'b']
const PLANS = ['free', 'pro', 'team']
const STEPS = 250
const SKEW_MS_MAX = 300

/** One key's window. */
interface Account {
  readonly key: string
  readonly per: Period
  readonly startMs: number
  endMs: number
  readonly recordsPlans: boolean
  /** The plan that was assigned when a subscription ended it. */
  endedUnder?: string | null
  readonly lines: Line[]
}

interface Line {
  readonly taken: Taken
  isCleared: boolean
}

interface Taken {
  readonly command: UsageTake
  readonly item: UsageItem
  readonly takenAtMs: number
  /** The plan whose limits applied. */
  readonly plan: string | null
  readonly isRecorded: boolean
  readonly accounts: readonly Account[]
  tokens: number
  isReserved: boolean
  /** Its date could not show which resets and changes of plan came before it. */
  isMisdated: boolean
}

const byPlan = (a: PlanUsage, b: PlanUsage): number => (String(a.plan) < String(b.plan) ? -1 : 1)

export class LedgerTrial {
  settles = 0
  readonly #draw: () => number
  readonly #cluster: AllowanceFixture
  readonly #changesMax: number
  readonly #skewMs: number
  readonly #upgradeStep: number
  /** The chance that time stands still for a step. */
  readonly #burst: number
  readonly #assigned = new Map<string, string | null>()
  /** The month that each key's last subscription started. */
  readonly #subscribed = new Map<string, Account>()
  readonly #subscribeChance: number
  #payments = 0
  /** Those of the quota's spec, or null while it is deleted. */
  #plans: readonly string[] | null = null
  #accounts: Account[] = []
  #unsettled: Taken[] = []
  #isRecording = false

  constructor(seed: number) {
    this.#draw = seededDraw(seed)
    this.#changesMax = this.#pick([3, 16])
    this.#skewMs = this.#pick([0, 3, SKEW_MS_MAX])
    this.#upgradeStep = this.#pick([0, 0, 40])
    this.#burst = this.#pick([0.3, 0.9])
    this.#subscribeChance = this.#pick([0, 0.03, 0.15])
    this.#cluster = new AllowanceFixture({ usagePlanChangesMax: this.#changesMax }, ['n1'], USAGE_RECORD_FORMAT - 1)
    this.#deploy()
  }

  run(): void {
    const cluster = this.#cluster
    for (let step = 0; step < STEPS; step++) {
      if (step === this.#upgradeStep) {
        cluster.do(register('n1', undefined, SUBSCRIPTION_FORMAT))
        this.#isRecording = true
      }
      const untilNextSecondMs = 1_000 - (cluster.dateMs % 1_000)
      if (!this.#chance(this.#burst)) cluster.pass(this.#pick([1, 1, 20, 400, untilNextSecondMs - 1]))
      this.#act(this.#pick(KEYS))
      if (this.#chance(0.02)) cluster.reload()
      if (step % 10 === 9) this.#compare()
    }
  }

  #chance(probability: number): boolean {
    return this.#draw() < probability
  }
  #pick<T>(values: readonly T[]): T {
    return values[Math.floor(this.#draw() * values.length)]!
  }

  #act(key: string): void {
    const kind = this.#draw()
    if (kind < 0.3) this.#settle()
    else if (kind < 0.35 || this.#plans === null) this.#deploy()
    else if (kind < 0.42) this.#assign(key, this.#pick([null, null, ...this.#plans]))
    else if (kind < 0.5) this.#reset(key)
    else if (kind < 0.51 && this.#isRecording) {
      this.#cluster.do({ ...remove('q'), keepUsage: true })
      this.#plans = null
    } else if (this.#isRecording && this.#chance(this.#subscribeChance))
      this.#subscribe(key, this.#pick([null, ...this.#plans]))
    else this.#take(key)
  }

  #deploy(): void {
    const periods = PERIODS.filter((per) => this.#chance({ minute: 0.3, hour: 0, day: 0.5, week: 0, month: 1 }[per]))
    const limit = { allowances: periods.map((per) => ({ per, tokens: 1_000_000 })) }
    this.#plans = PLANS.filter(() => this.#chance(0.8))
    const plans = Object.fromEntries(this.#plans.map((plan) => [plan, limit]))
    this.#cluster.do(setKeyed('q', { ...limit, plans }))
  }

  #assign(key: string, plan: string | null): void {
    this.#cluster.do({ op: OP.keyPlanSet, principal: 'operator', name: 'q', key, plan, request: null })
    this.#assigned.set(key, plan)
  }

  /** Only the instant of the cut comes from the machine. */
  #subscribe(key: string, plan: string | null): void {
    const command = subscribe({ ...this.#item(key, 0), plan }, ++this.#payments)
    const { atMs, windows } = command.item
    const { startMs } = this.#cluster.outcome(command).month!
    ok(atMs <= startMs && startMs <= this.#cluster.dateMs + this.#skewMs + STEPS, 'the month starts now')
    for (const account of this.#accounts) {
      if (account.key !== key || account.per !== 'month' || account.endMs <= startMs) continue
      ok(account.startMs < startMs, 'no two months share a start')
      account.endMs = startMs
      account.endedUnder = this.#assigned.get(key) ?? null
    }
    const month: Account = { key, per: 'month', startMs, endMs: windows[0]!.endMs, recordsPlans: true, lines: [] }
    this.#accounts.push(month)
    this.#subscribed.set(key, month)
    this.#assigned.set(key, plan)
  }

  /** Dated by a member whose clock may be wrong, or some time ago. */
  #item(key: string, tokens: number): UsageItem {
    const { machine, dateMs } = this.#cluster
    if (this.#plans === null)
      return { quota: 'q', key, plan: null, tokens, version: 0, anchor: 0, atMs: dateMs, held: false, windows: [] }
    return itemOf(machine, 'q', key, tokens, dateMs + this.#pick([-1, 0, 0, 1]) * this.#skewMs)
  }

  #accountAt(key: string, per: Period, atMs: number): Account | undefined {
    return this.#accounts.find((one) => one.key === key && one.per === per && one.startMs <= atMs && atMs < one.endMs)
  }

  /** Whatever follows a subscription in the log belongs to its month, or to a later one. */
  #currentAccount({ key, atMs }: UsageItem, per: Period): Account | undefined {
    const month = this.#subscribed.get(key)
    return per === 'month' && month !== undefined && atMs < month.endMs ? month : this.#accountAt(key, per, atMs)
  }

  #take(key: string): void {
    const first = { ...this.#item(key, this.#pick([1, 5, 9])), plan: this.#pick([null, null, ...PLANS]) }
    const others = this.#chance(0.15) ? KEYS.filter((other) => other !== key) : []
    const { tokens, atMs, plan } = first
    const items = [key, ...others].map((one) => ({ ...itemOf(this.#cluster.machine, 'q', one, tokens, atMs), plan }))
    const isReserved = this.#isRecording && this.#chance(0.6)
    const command = take(items, isReserved ? { estimate: true } : {})
    const { outcome, atMs: takenAtMs } = this.#cluster.outcome(command)
    const endMs = Math.min(
      ...items.flatMap((item) => item.windows.map((one) => (this.#currentAccount(item, one.per) ?? one).endMs)),
    )
    const hasEnded = endMs <= this.#cluster.dateMs
    if (outcome === 'outdated' && hasEnded && this.#isRecording) return
    deepStrictEqual(outcome, 'done')
    for (const item of items) {
      const name = this.#assigned.get(item.key) ?? item.plan
      const accounts = item.windows.map(({ per, startMs, endMs }) => {
        const opened = { key: item.key, per, startMs, endMs, recordsPlans: this.#isRecording, lines: [] }
        if (this.#currentAccount(item, per) === undefined) this.#accounts.push(opened)
        return this.#currentAccount(item, per)!
      })
      const taken: Taken = {
        command: { ...command, items: [item] },
        item,
        takenAtMs,
        plan: this.#plans!.find((plan) => plan === name) ?? null,
        isRecorded: this.#isRecording,
        accounts,
        tokens: item.tokens,
        isReserved,
        isMisdated: takenAtMs === endMs - 1 && !hasEnded,
      }
      for (const { lines } of accounts) lines.push({ taken, isCleared: false })
      this.#unsettled.push(taken)
    }
  }

  #reset(key: string): void {
    if (!this.#isRecording) return
    const item = this.#item(key, 0)
    const only = this.#pick([null, null, ...item.windows.map(({ per }) => per)])
    this.#cluster.do(adjust('reset', item, { per: only }))
    for (const { per } of item.windows.filter((window) => window.per === (only ?? window.per)))
      for (const line of this.#currentAccount(item, per)?.lines ?? []) {
        // Older formats did not store the dates of takes, so a reset has only its own.
        if (!line.taken.isRecorded && line.taken.takenAtMs > item.atMs) line.taken.isMisdated = true
        line.isCleared = true
      }
  }

  #isExact(taken: Taken): boolean {
    const { item, takenAtMs, accounts } = taken
    const others = PERIODS.flatMap((per) => this.#accountAt(item.key, per, takenAtMs) ?? [])
    const periods = this.#item(item.key, 0).windows.map(({ per }) => per)
    const gainedPeriod = others.some((one) => !accounts.includes(one))
    const lostPeriod = !taken.isRecorded && accounts.some(({ per }) => !periods.includes(per))
    // A take that no longer names the plan that it is counted under can also be a change.
    const isTooOld = accounts.some(({ lines }) => {
      const later = lines.slice(lines.findIndex((line) => line.taken === taken))
      const plans = later.map(({ taken: { plan, item } }) => `${plan} ${plan === item.plan}`)
      return plans.filter((plan, at) => at > 0 && plan !== plans[at - 1]).length > this.#changesMax
    })
    return !(taken.isMisdated || gainedPeriod || lostPeriod || isTooOld)
  }

  /** Whether a take up to this one has named a plan that the key had used, and left, in the same window. */
  #alternates(taken: Taken): boolean {
    return taken.accounts.some(({ lines }) => {
      const takes = lines.slice(0, lines.findIndex((line) => line.taken === taken) + 1).map((line) => line.taken)
      const plans = takes.map(({ plan }) => plan)
      return takes.some(
        ({ plan, item }, at) => plan === item.plan && plans.indexOf(plan) < at && plans[at - 1] !== plan,
      )
    })
  }

  #settle(): void {
    const taken = this.#pick(this.#unsettled.slice(-this.#pick([2, 30])))
    if (taken === undefined) return
    this.#unsettled = this.#unsettled.filter((one) => one !== taken)
    if (!this.#isExact(taken)) return
    const { command, item, takenAtMs, isReserved } = taken
    const isReversal = this.#isRecording && this.#chance(0.15)
    const actual = isReversal ? 0 : this.#pick([0, 1, 3, item.tokens, 20])
    const current = { ...this.#item(item.key, actual - item.tokens), plan: this.#alternates(taken) ? item.plan : null }
    const settle = adjust('settle', current, { takenAtMs, ...(isReserved && { estimate: item.tokens }) })
    deepStrictEqual(this.#cluster.outcome(isReversal ? { ...reverse(command), takenAtMs } : settle).outcome, 'done')
    taken.tokens = actual
    taken.isReserved = false
    this.settles++
  }

  #plansOf({ key, recordsPlans, lines, endedUnder = this.#assigned.get(key) ?? null }: Account): PlanUsage[] {
    const planOf = ({ taken }: Line) => (recordsPlans ? taken.plan : endedUnder)
    const plans = [...new Set(lines.map(planOf))].map((plan) => {
      const sum = (isCleared: boolean, onlyReserved: boolean) =>
        lines
          .filter((line) => planOf(line) === plan && line.isCleared === isCleared)
          .reduce((total, { taken }) => total + (taken.isReserved || !onlyReserved ? taken.tokens : 0), 0)
      const [used, cleared] = [sum(false, false), sum(true, false)]
      return { plan, used, reserved: sum(false, true), cleared, clearedReserved: sum(true, true) }
    })
    return plans.filter(({ used, cleared }) => used + cleared > 0).sort(byPlan)
  }

  /** Compares every window that cannot have been dropped yet. */
  #compare(): void {
    const { machine, dateMs } = this.#cluster
    const isKept = ({ per, startMs, endMs }: Pick<Account, 'per' | 'startMs' | 'endMs'>) =>
      dateMs + SKEW_MS_MAX < endMs + (per === 'month' ? MONTH_MS : endMs - startMs)
    const nameOf = ({ key, per, startMs, endMs }: Pick<Account, 'key' | 'per' | 'startMs' | 'endMs'>) =>
      `${key} ${per} ${startMs} ${endMs}`
    const query = { window: 'current', per: null, after: null, limit: 100, endedSinceMs: 0, atMs: 2 * dateMs } as const
    const rows = machine.listUsage('q', query).usage.filter(isKept)
    for (const row of rows) checkAmounts(row)
    this.#accounts = this.#accounts.filter(isKept)
    const expected = this.#accounts.map((account) => [nameOf(account), this.#plansOf(account)] as const)
    deepStrictEqual(
      Object.fromEntries(rows.map((row) => [nameOf(row), row.plans.toSorted(byPlan)])),
      Object.fromEntries(expected.filter(([, plans]) => plans.length > 0)),
    )
  }
}
