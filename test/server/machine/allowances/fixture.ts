/** A machine with helpers that prepare usage commands as a member does, in a calendar with short windows. */
import { ok, strictEqual } from 'node:assert'
import {
  type CalendarWindow,
  type Command,
  checkQuotaSpec,
  DEFAULT_ANCHOR,
  type KeyAnchorSet,
  type KeyUsage,
  OK,
  OP,
  PERIODS,
  type Period,
  periodsOf,
  type QuotaSet,
  USAGE_OUTCOME,
  type UsageAdjust,
  type UsageItem,
  type UsageOutcome,
  type UsageReverse,
  type UsageSubscribe,
  type UsageTake,
  wallMs,
} from '@leasehold/protocol'
import type { Entry, Machine } from '@leasehold/server/machine'
import { QuotaFixture, set } from '../quotas/fixture.js'

type UsagePage = ReturnType<Machine['listUsage']>

export const MONTH_MS = 16_000
/** The start of a window of every period. */
export const EPOCH_MS = 1_800_000_000_000

/** A minute lasts 1 s, and each period twice as long as the one before. Zones and anchors shift the boundaries. */
export function windowAt(per: Period, atMs: number, timeZone = 'UTC', anchor = DEFAULT_ANCHOR): CalendarWindow {
  const lengthMs = 1_000 * 2 ** PERIODS.indexOf(per)
  const shiftMs = (timeZone === 'UTC' ? 0 : 1_250) + (per === 'month' ? 500 * (anchor - 1) : 0)
  const startMs = atMs - ((atMs - shiftMs) % lengthMs)
  return { per, startMs, endMs: startMs + lengthMs, nextEndMs: startMs + 2 * lengthMs }
}

/** The quota must exist. */
export function itemOf(machine: Machine, quota: string, key: string, tokens: number, atMs: number): UsageItem {
  const { spec, version } = machine.quota(quota)!
  const anchor = machine.keyAnchor(quota, key) ?? DEFAULT_ANCHOR
  const windows = periodsOf(spec).map((per) => windowAt(per, atMs, spec.timeZone, anchor))
  return { quota, key, plan: null, tokens, version, anchor, atMs, held: false, windows }
}

const COMMON = { principal: 'operator', id: 0, check: 0 }

export function take(items: readonly UsageItem[], more: Partial<UsageTake> = {}): UsageTake {
  return { op: OP.usageTake, ...COMMON, attempt: 1, upTo: false, items, ...more }
}

export function reverse({ principal, id, check, attempt, items, estimate = false }: UsageTake): UsageReverse {
  return { op: OP.usageReverse, principal, id, check, attempt, takenAtMs: items[0]?.atMs ?? 0, estimate, items }
}

export function adjust(kind: UsageAdjust['kind'], item: UsageItem, more: Partial<UsageAdjust> = {}): UsageAdjust {
  return { op: OP.usageAdjust, ...COMMON, kind, per: null, takenAtMs: 0, item, ...more }
}

/** Subscribes the item's key to its plan, in UTC. */
export function subscribe(dated: UsageItem, id: number): UsageSubscribe {
  const anchor = 1 + Math.floor((dated.atMs % MONTH_MS) / 500)
  const item = { ...dated, anchor, windows: [windowAt('month', dated.atMs, 'UTC', anchor)] }
  return { op: OP.usageSubscribe, principal: 'operator', id, hasIdempotencyKey: true, hasRoom: true, item }
}

export function setAnchor(name: string, key: string, anchor: number | null): KeyAnchorSet {
  return { op: OP.keyAnchorSet, principal: 'operator', name, key, anchor, request: null }
}

export const setKeyed = (name: string, spec: object): QuotaSet => set(name, checkQuotaSpec({ perKey: true, ...spec }))

export const AMOUNTS = ['used', 'reserved', 'cleared', 'clearedReserved'] as const

/** Throws unless the row is consistent in itself, which it must be whatever callers send. */
export function checkAmounts(row: KeyUsage): void {
  const { plans } = row
  for (const amount of AMOUNTS)
    strictEqual(
      plans.reduce((sum, one) => sum + one[amount], 0),
      row[amount],
    )
  strictEqual(new Set(plans.map(({ plan }) => plan)).size, plans.length, 'a plan is listed once')
  for (const { used, reserved, cleared, clearedReserved } of plans)
    ok(reserved >= 0 && reserved <= used && clearedReserved >= 0 && clearedReserved <= cleared && used + cleared > 0)
}

/** Has the quota `q`, with 10 tokens a month. */
export class AllowanceFixture extends QuotaFixture {
  dateMs = EPOCH_MS

  constructor(...args: ConstructorParameters<typeof QuotaFixture>) {
    super(...args)
    this.do(setKeyed('q', { allowances: ['10/month'] }))
  }

  /** The leader's clock shows the date, which is not set yet while the base classes apply their first entries. */
  override entry(timeMs: number, commands: readonly Command[]): Entry {
    return { ...super.entry(timeMs, commands), wallMs: wallMs(this.dateMs ?? EPOCH_MS) }
  }

  /** Advances both cluster time and the date. */
  pass(ms: number): void {
    this.dateMs += ms
    this.nowMs += ms
    this.at(this.nowMs)
  }

  item(key: string, tokens = 1): UsageItem {
    return itemOf(this.machine, 'q', key, tokens, this.dateMs)
  }

  outcome(command: UsageTake | UsageAdjust | UsageReverse | UsageSubscribe): UsageOutcome {
    const { code, fields } = this.do(command)
    if (code !== OK) throw new Error(`the command was rejected: ${fields[0]}`)
    return USAGE_OUTCOME.decode(fields)
  }

  take(key: string, tokens = 1, more: Partial<UsageTake> = {}): UsageOutcome['outcome'] {
    return this.outcome(take([this.item(key, tokens)], more)).outcome
  }

  /** The key's usage in the current window of the quota's shortest period. */
  used(key: string): number {
    return this.machine.usageOf(this.item(key))[0]!.used
  }

  page(window: 'current' | 'previous', after: string | null = null, limit = 1_000): UsagePage {
    return this.machine.listUsage('q', { window, per: null, after, limit, atMs: this.dateMs })
  }
}
