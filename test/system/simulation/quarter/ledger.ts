/** What the callers and the operator did and were told. Nothing in it comes from a usage report or a member's state. */

/** The members' wall clocks are within this of the true date. */
export const CLOCK_ERROR_MS = 250
/** Less than any request takes. */
const INSTANT_MS = 0.001

/** True dates, from the start of a call until its outcome was known. */
export interface Span {
  readonly startMs: number
  endMs: number
}

export interface Account {
  readonly quota: string
  readonly key: string
}

/** A take, a reservation with its settle, or a grant. Its span is that of the first request. */
export interface Charge extends Account, Span {
  readonly named: string | null
  /** The tokens to bill. If `isInDoubt`, none may be billed instead. */
  tokens: number
  isInDoubt: boolean
  /** Whether it succeeded, and so has opened a month if the key had none. */
  isAccepted: boolean
  /** How its last call failed, for the report of a mismatch. */
  failure?: string
  /** The date that its admission reported. */
  takenAtMs?: number | undefined
}

/** A call of `subscribe` that was not a repeat. */
export interface Subscription extends Account, Span {
  readonly options: { readonly plan: string | null; readonly idempotencyKey?: string }
  /** Its result, which has been checked against the ledger's calendar. */
  readonly month: Span & { readonly plan: string | null; readonly anchor: number }
}

/** A value that one operator changes. While a change is in flight, a take may see the old value or the new one. */
export class Setting<T> {
  readonly #changes: (Span & { readonly value: T })[]

  constructor(value: T) {
    this.#changes = [{ startMs: 0, endMs: 0, value }]
  }

  get latest(): T {
    return this.#changes.at(-1)!.value
  }

  record(value: T, span: Span): void {
    this.#changes.push({ ...span, value })
  }

  during({ startMs, endMs }: Span): T[] {
    return this.#changes
      .filter((change, at, all) => change.startMs <= endMs && (all[at + 1]?.endMs ?? startMs) >= startMs)
      .map(({ value }) => value)
  }
}

export const nameOf = ({ quota, key }: Account): string => `${quota} ${key}`

function settingIn<T>(settings: Map<string, Setting<T>>, name: string, initial: T): Setting<T> {
  if (!settings.has(name)) settings.set(name, new Setting(initial))
  return settings.get(name)!
}

export class Ledger {
  readonly charges: Charge[] = []
  readonly subscriptions: Subscription[] = []
  readonly #offered = new Map<string, Setting<readonly string[]>>()
  readonly #assigned = new Map<string, Setting<string | null>>()
  readonly #anchors = new Map<string, Setting<number>>()

  /** The plans in the quota's spec. */
  offered(quota: string): Setting<readonly string[]> {
    return settingIn(this.#offered, quota, [])
  }
  assigned(account: Account): Setting<string | null> {
    return settingIn(this.#assigned, nameOf(account), null)
  }
  anchor(account: Account): Setting<number> {
    return settingIn(this.#anchors, nameOf(account), 1)
  }

  begin(account: Account, named: string | null, startMs: number): Charge {
    const outcome = { endMs: Number.POSITIVE_INFINITY, tokens: 0, isInDoubt: false, isAccepted: false }
    const charge = { ...account, named, startMs, ...outcome }
    this.charges.push(charge)
    return charge
  }

  subscribe(subscription: Subscription): void {
    this.subscriptions.push(subscription)
    this.assigned(subscription).record(subscription.options.plan, subscription)
    this.anchor(subscription).record(subscription.month.anchor, subscription)
  }

  subscriptionsOf({ quota, key }: Account): Subscription[] {
    return this.subscriptions.filter((one) => one.quota === quota && one.key === key)
  }

  /**
   * The charge, moved to the same side of each subscription as the month from `monthStartMs`, or null if it was certainly
   * on the other. A subscription is atomic, so a charge that races with it has the old month and plan, or the new ones.
   */
  inMonth(charge: Charge, monthStartMs: number): Charge | null {
    let span = [charge.startMs, charge.endMs]
    for (const { startMs, endMs, month } of this.subscriptionsOf(charge)) {
      const isAfter = monthStartMs >= month.startMs
      if (isAfter ? charge.endMs < startMs : charge.startMs > endMs) return null
      span = span.map((atMs) => (isAfter ? Math.max(atMs, endMs + INSTANT_MS) : Math.min(atMs, startMs - INSTANT_MS)))
    }
    return { ...charge, startMs: span[0]!, endMs: span[1]! }
  }

  /** The plans that the charge may have been made under. There are several only if it raced with a change. */
  plansOf(charge: Charge): (string | null)[] {
    const names = this.assigned(charge)
      .during(charge)
      .map((assigned) => assigned ?? charge.named)
    const specs = this.offered(charge.quota).during(charge)
    return [
      ...new Set(specs.flatMap((plans) => names.map((name) => (name !== null && plans.includes(name) ? name : null)))),
    ]
  }
}

/** The dates that the members may have given the charge. */
export function datesOf({ startMs, endMs, takenAtMs }: Charge): Span {
  if (takenAtMs !== undefined) return { startMs: takenAtMs, endMs: takenAtMs }
  return { startMs: startMs - CLOCK_ERROR_MS, endMs: endMs + CLOCK_ERROR_MS }
}
