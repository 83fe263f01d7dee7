/**
 * A naive model of allowances, in plain arrays that it searches in full. It has no sweep: a window is gone from the
 * moment of its drop time. It takes the versions of quotas and the dates of takes from the machine, and nothing else.
 * It knows only the totals of a window, whatever callers send. For plans and estimates, see ledger.ts.
 */
import {
  type CalendarWindow,
  type Command,
  DROPPED_USAGE_FORMAT,
  INTERNAL_OP,
  type KeyAssignment,
  LIMITS,
  OP,
  OVERTAKEN_SKEW_FORMAT,
  PERIODS,
  type Period,
  type QuotaChange,
  type QuotaPlan,
  type QuotaSet,
  RESERVATION_FORMAT,
  USAGE_OUTCOME,
  USAGE_RECORD_FORMAT,
  type UsageAdjust,
  type UsageItem,
  type UsageOutcome,
  type UsageQuery,
  type UsageReverse,
  type UsageTake,
  type WindowUsage,
} from '@leasehold/protocol'
import type { MachineLimits } from '@leasehold/server/machine'

interface UsageWindow extends CalendarWindow {
  readonly quota: string
  readonly opened: { readonly atMs: number; readonly timeMs: number } | null
  readonly isRecorded: boolean
  /** The date on which it was opened, or 0 if it is not recorded. */
  readonly sinceMs: number
  /** The dates of its takes since USAGE_RECORD_FORMAT. */
  readonly dates: number[]
  dropMs: number
}

interface Counter {
  readonly key: string
  readonly window: UsageWindow
  used: number
  granted: number
  cleared: number
  clearedUntilMs: number
}

interface Assigned {
  readonly plans: Map<string, string>
  readonly anchors: Map<string, number>
  /** The keys whose next month ends on their anchor, however soon. */
  readonly renewing: Set<string>
}

interface Quota extends Assigned {
  version: number
  readonly shadow: boolean
  readonly timeZone: string
  /** By plan; the quota's own are under ''. */
  readonly allowances: Map<string, NonNullable<QuotaPlan['allowances']>>
}

const DONE: UsageOutcome = {
  outcome: 'done',
  replayed: false,
  taken: 0,
  atMs: 0,
  estimate: false,
  item: 0,
  usage: [],
  month: undefined,
  reservation: undefined,
  plans: undefined,
}
const CLOCK_RATE_MAX = 1.005
const REPLAYS_CHECK_MIN = 2 ** 30

/** Grants are remembered apart from other adjustments. */
type Table = number | 'grant'
type Request = Pick<UsageTake | UsageReverse, 'op' | 'id'> | UsageAdjust
const tableOf = (command: Request): Table =>
  command.op !== OP.usageAdjust ? OP.usageTake : command.kind === 'grant' ? 'grant' : command.op

function settle(counter: Counter, tokens: number, takenAtMs: number): void {
  const total = takenAtMs <= counter.clearedUntilMs ? 'cleared' : 'used'
  counter[total] = Math.max(0, counter[total] + tokens)
}

export class AllowanceModel {
  /** Only those that are per-key. */
  readonly quotas = new Map<string, Quota>()
  /** Each takes its ID from the counter of fencing tokens. */
  windowsOpened = 0
  format = 0
  /** What the latest reset or grant changed. */
  change: QuotaChange | null = null
  readonly #leftovers = new Map<string, Assigned & { readonly dropMs: number }>()
  readonly #limits: MachineLimits
  #windows: UsageWindow[] = []
  #counters: Counter[] = []
  /** Every counter that was dropped with usage since DROPPED_USAGE_FORMAT, with the leader's date at that time. */
  #dropped: { readonly window: UsageWindow; readonly wallMs: number }[] = []
  /** Oldest first. A request is remembered until 110% of the retention time after its group's first. */
  #requests: { table: Table; id: number; groupMs: number; outcome: UsageOutcome | null; attempt: number }[] = []
  #timeMs = 0
  #wallMs = 0

  constructor(limits: MachineLimits) {
    this.#limits = limits
  }

  get isRecording(): boolean {
    return this.format >= USAGE_RECORD_FORMAT
  }

  advance(timeMs: number, wallMs = this.#wallMs): void {
    this.#timeMs = timeMs
    this.#wallMs = wallMs
    for (const [name, { dropMs }] of this.#leftovers) if (dropMs <= timeMs) this.#leftovers.delete(name)
    this.#windows = this.#windows.filter(({ dropMs }) => dropMs > timeMs)
    this.#drop(this.#counters.filter(({ window }) => !this.#windows.includes(window)))
    this.#requests = this.#requests.filter(
      ({ table, groupMs }) => 10 * (timeMs - groupMs) < 11 * this.#retentionMs(table),
    )
  }

  /** Returns the outcome of a usage command, and for any other whether it succeeded. `fields` is the machine's reply. */
  execute(command: Command, fields: readonly unknown[]): UsageOutcome | boolean {
    if (command.op === INTERNAL_OP.register) {
      this.format = command.formatMax
      return true
    }
    if (command.op === OP.usageTake) return this.#take(command, USAGE_OUTCOME.decode(fields))
    if (command.op === OP.usageAdjust) return this.#adjust(command)
    if (command.op === OP.usageReverse) return this.#reverse(command)
    if (command.op === OP.quotaSet) return this.#set(command, Number(fields[0]))
    if (command.op === OP.quotaDelete) return this.#delete(command.name, command.keepUsage === true)
    if (command.op === OP.keyPlanSet) {
      const quota = this.quotas.get(command.name)
      if (!quota?.allowances.has(command.plan ?? '')) return false
      if (command.plan === null) quota.plans.delete(command.key)
      else quota.plans.set(command.key, command.plan)
      return true
    }
    if (command.op !== OP.keyAnchorSet) throw new Error(`the model lacks operation ${command.op}`)
    const { name, key, anchor } = command
    const quota = this.quotas.get(name)
    if (quota === undefined) return false
    const count = [...this.quotas.values(), ...this.#leftovers.values()].reduce((sum, one) => sum + one.anchors.size, 0)
    if (anchor !== null && !quota.anchors.has(key) && count >= this.#limits.keyAnchorsMax) return false
    if (anchor === null) quota.renewing.delete(key)
    else if (this.isRecording && anchor !== quota.anchors.get(key)) quota.renewing.add(key)
    if (anchor === null) quota.anchors.delete(key)
    else quota.anchors.set(key, anchor)
    return true
  }

  assignments(name: string): KeyAssignment[] {
    const { plans = new Map(), anchors = new Map() } = this.quotas.get(name) ?? this.#leftovers.get(name) ?? {}
    const keys = [...new Set([...plans.keys(), ...anchors.keys()])].sort()
    return keys.map((key) => ({ key, plan: plans.get(key) ?? null, anchor: anchors.get(key) ?? null }))
  }

  get keyCount(): number {
    return new Set(this.#counters.map(({ window, key }) => `${window.quota} ${key}`)).size
  }

  wasTaken(id: number): boolean {
    return (this.#attemptsOf(id).at(-1)?.outcome ?? null) !== null
  }

  dateFloor(quota: string): { atMs: number; untilMs: number } | null {
    const windows = this.#windows.filter((one) => one.quota === quota && one.opened !== null)
    const dates = windows.map(({ opened }) => opened!.atMs + (this.#timeMs - opened!.timeMs) / CLOCK_RATE_MAX)
    if (windows.length === 0) return null
    return { atMs: Math.min(...dates), untilMs: Math.max(...windows.map(({ endMs }) => endMs)) }
  }

  /** All pages together. */
  list(quota: string, query: Pick<UsageQuery, 'window' | 'per' | 'endedSinceMs' | 'key'>, atMs: number): object[] {
    const { endedSinceMs } = query
    const listed = (key: string, per: Period): Counter[] => {
      const item = { quota, key, atMs }
      if (endedSinceMs !== undefined)
        return this.#countersOf(item, per)
          .filter(({ window }) => endedSinceMs <= window.endMs && window.endMs <= atMs)
          .sort((a, b) => a.window.startMs - b.window.startMs)
      const counter = query.window === 'current' ? this.#current(item, per) : this.#lastEnded(item, per)
      return counter !== undefined && atMs < counter.window.nextEndMs ? [counter] : []
    }
    const keys = query.key === undefined ? [...new Set(this.#counters.map(({ key }) => key))].sort() : [query.key]
    return keys
      .flatMap((key) => (query.per === null ? PERIODS : [query.per]).flatMap((per) => listed(key, per)))
      .filter(({ used, cleared, granted }) => used + cleared + granted > 0)
      .map(({ key, window: { per, startMs, endMs }, used, cleared, granted }) => {
        return { key, per, startMs, endMs, used, cleared, granted }
      })
  }

  /**
   * The latest end of a window that was dropped with usage, or 0. It is a range only if a window was dropped before its
   * end, by wrong clocks: the machine then records the date on which its sweep got there, or a later drop.
   */
  lastDroppedEndMs(quota: string, per: Period): { readonly least: number; readonly most: number } {
    const dropped = this.#dropped.filter(({ window }) => window.quota === quota && window.per === per)
    return {
      least: Math.max(0, ...dropped.map(({ window, wallMs }) => Math.min(window.endMs, wallMs))),
      most: Math.max(0, ...dropped.map(({ window }) => window.endMs)),
    }
  }

  #set({ name, spec, keepPlans }: QuotaSet, version: number): boolean {
    const before = this.quotas.get(name)
    const limits = Object.entries<QuotaPlan>({ '': spec, ...spec.plans })
    const allowances = new Map(
      limits.map(([plan, one]) => [plan, one.allowances ?? before?.allowances.get(plan) ?? []]),
    )
    if (keepPlans) for (const [plan, kept] of before?.allowances ?? []) if (plan !== '') allowances.set(plan, kept)
    if (!spec.perKey) {
      if (allowances.get('')!.length > 0 || allowances.size > 1) return false
      if (before !== undefined) this.#delete(name, this.isRecording)
      return true
    }
    const timeZone = spec.timeZone ?? before?.timeZone ?? 'UTC'
    const assigned = before ?? this.#leftovers.get(name)
    const { plans = new Map(), anchors = new Map(), renewing = new Set<string>() } = assigned ?? {}
    this.#leftovers.delete(name)
    this.quotas.set(name, { version, shadow: spec.shadow, timeZone, allowances, plans, anchors, renewing })
    return true
  }

  #delete(name: string, keep: boolean): true {
    const quota = this.quotas.get(name)
    this.quotas.delete(name)
    if (!keep) {
      this.#leftovers.delete(name)
      this.#windows = this.#windows.filter((window) => window.quota !== name)
      this.advance(this.#timeMs)
      this.#dropped = this.#dropped.filter(({ window }) => window.quota !== name)
    } else if (quota !== undefined) {
      const dropTimes = this.#windows.flatMap((window) => (window.quota === name ? window.dropMs : []))
      const leastMs = this.#timeMs + Math.ceil(this.#limits.usageKeptMs * CLOCK_RATE_MAX)
      this.#leftovers.set(name, { ...quota, dropMs: Math.max(leastMs, ...dropTimes) })
    }
    return true
  }

  #readableUntilMs({ per, endMs }: UsageWindow): number {
    return this.isRecording && per === 'month' ? endMs + this.#limits.usageKeptMs : 0
  }

  #retentionMs(table: Table): number {
    return table === 'grant' ? this.#limits.grantRetentionMs : this.#limits.retentionMs
  }

  #remember(command: Request, outcome: UsageOutcome | null, attempt: number): void {
    const [table, id] = [tableOf(command), command.id]
    if (id === 0) return
    const lastMs = this.#requests.findLast((one) => one.table === table)?.groupMs ?? Number.NEGATIVE_INFINITY
    const size = this.#requests.filter((one) => one.table === table && one.groupMs === lastMs).length
    const joins = size % 64 > 0 && 10 * (this.#timeMs - lastMs) < this.#retentionMs(table)
    this.#requests.push({ table, id, groupMs: joins ? lastMs : this.#timeMs, outcome, attempt })
  }

  #isOutdated({ quota, key, version, anchor }: UsageItem): boolean {
    const found = this.quotas.get(quota)
    return found?.version !== version || (found.anchors.get(key) ?? 1) !== anchor
  }

  #attemptsOf(id: number) {
    return this.#requests.filter((one) => one.table === OP.usageTake && one.id === id)
  }

  /** They are remembered under the take's negated ID. */
  #replaysOf(id: number): number {
    return this.#attemptsOf(-id).at(-1)?.attempt ?? 0
  }

  /** Returns whether no other attempt of the take may have been admitted. */
  #abandon(id: number, check: number): boolean {
    const replays = this.#replaysOf(id)
    // A cancel names the record of the replays, which lowers their count and never ends the take.
    if (check >= REPLAYS_CHECK_MIN ? replays === 0 : !this.wasTaken(id)) return false
    this.#remember({ op: OP.usageTake, id: replays > 0 ? -id : id }, null, Math.max(0, replays - 1))
    return replays === 0
  }

  #reverse(command: UsageReverse): UsageOutcome {
    const { id, items, attempt } = command
    const outcome = this.#attemptsOf(id).at(-1)?.outcome
    if (outcome === null) return DONE
    if (outcome !== undefined && this.#replaysOf(id) > 0) return { ...outcome, replayed: true, usage: [] }
    for (const item of items)
      for (const counter of item.windows.flatMap(({ per }) => this.#current(item, per) ?? []))
        settle(counter, -item.tokens, command.takenAtMs)
    this.#remember(command, null, attempt)
    return DONE
  }

  /** Whether the machine may ask for a new date: a window has ended, and a take with a later date came first. */
  #mayBeOvertaken(items: readonly UsageItem[]): boolean {
    const counters = items.flatMap((item) => item.windows.flatMap(({ per }) => this.#current(item, per) ?? []))
    const endMs = Math.min(...items.flatMap((item) => this.#usageOf(item).map((window) => window.endMs)))
    const dates = counters.flatMap(({ window, clearedUntilMs }) => [clearedUntilMs, ...window.dates])
    const skewMs = this.format >= OVERTAKEN_SKEW_FORMAT ? 500 : 0
    return endMs <= this.#wallMs + skewMs && endMs <= Math.max(...dates) + 1
  }

  #take(command: UsageTake, observed: UsageOutcome): UsageOutcome {
    const { id, items, attempt, upTo } = command
    const earlier = this.#attemptsOf(id).at(-1)
    if (earlier?.outcome) {
      if (this.isRecording) this.#remember({ ...command, id: -id }, null, this.#replaysOf(id) + 1)
      return { ...earlier.outcome, replayed: true, usage: [] }
    }
    if (earlier !== undefined && earlier.attempt > attempt) return { ...DONE, outcome: 'superseded' }
    if (items.some((item) => this.#isOutdated(item))) return { ...DONE, outcome: 'outdated' }
    const lefts = items.map((item, index) => {
      const same = items.slice(0, index).filter(({ quota, key }) => quota === item.quota && key === item.key)
      const left = Math.min(...this.#usageOf(item).map(({ limit, used }) => (limit ?? Number.POSITIVE_INFINITY) - used))
      return this.quotas.get(item.quota)!.shadow ? item.tokens : same.reduce((rest, one) => rest - one.tokens, left)
    })
    const short = items.findIndex(({ tokens }, index) => lefts[index]! < (upTo ? 1 : tokens))
    if (short >= 0 || items.length === 0) {
      if (attempt > 1) this.#remember(command, null, attempt)
      if (short < 0) return { ...DONE, outcome: 'unknown' }
      return { ...DONE, outcome: 'denied', item: short, usage: this.#usageOf(items[short]!) }
    }
    if (observed.outcome === 'outdated' && this.#mayBeOvertaken(items)) return { ...DONE, outcome: 'outdated' }
    const taken = Math.min(items[0]!.tokens, lefts[0]!)
    const windows = items.flatMap((item) =>
      this.#open(item).map((counter) => {
        counter.used += upTo ? taken : item.tokens
        return counter.window
      }),
    )
    // A take's date may move forward, within its windows.
    const datedMs = observed.atMs
    const mayMove = this.isRecording && datedMs > items[0]!.atMs && windows.every(({ endMs }) => datedMs < endMs)
    const atMs = mayMove ? datedMs : items[0]!.atMs
    if (this.isRecording) for (const { dates } of windows) dates.push(atMs)
    const outcome = { ...DONE, taken, atMs, estimate: command.estimate === true, usage: this.#usageOf(items[0]!) }
    this.#remember(command, outcome, attempt)
    return outcome
  }

  #adjust(command: UsageAdjust): UsageOutcome {
    const { id, kind, per, takenAtMs, item } = command
    if (this.#requests.some((one) => one.table === tableOf(command) && one.id === id))
      return { ...DONE, replayed: true }
    if (!(this.isRecording && takenAtMs > 0) && this.#isOutdated(item)) return { ...DONE, outcome: 'outdated' }
    this.#remember(command, DONE, 1)
    const { takeId, takeCheck = 0 } = command
    if (takeId !== undefined && !this.#abandon(takeId, takeCheck)) return { ...DONE, outcome: 'superseded' }
    if (takenAtMs === 0 && item.tokens > 0) this.#open(item)
    const tokens = Object.fromEntries(
      item.windows.flatMap((one) => ((per ?? one.per) === one.per ? [[one.per, 0]] : [])),
    )
    for (const period of per === null ? PERIODS : [per]) {
      const counter = this.#current({ ...item, atMs: takenAtMs || item.atMs }, period)
      if (counter === undefined) continue
      const { sinceMs, dates } = counter.window
      const wasCounted = takenAtMs > 0 && Math.min(sinceMs, ...dates) <= takenAtMs && takenAtMs <= Math.max(...dates)
      const isCounted = item.windows.some((window) => window.per === period)
      if (!wasCounted && (!isCounted || command.estimate)) continue
      const { used, granted } = counter
      if (kind === 'reset') this.#reset(counter, item.atMs)
      else if (kind === 'settle') settle(counter, item.tokens, takenAtMs || Number.POSITIVE_INFINITY)
      else counter.granted = Math.min(LIMITS.allowanceTokensMax, Math.max(0, granted + item.tokens))
      tokens[period] = kind === 'reset' ? used : counter.granted - granted
    }
    if (kind !== 'settle') this.change = { kind, tokens }
    return DONE
  }

  #reset(counter: Counter, atMs: number): void {
    const { window, used, clearedUntilMs } = counter
    counter.used = 0
    if (!this.isRecording || (used === 0 && this.format < RESERVATION_FORMAT)) return
    counter.cleared += used
    counter.clearedUntilMs = Math.max(clearedUntilMs, window.isRecorded ? 1 : atMs, ...window.dates)
  }

  #countersOf({ quota, key }: Pick<UsageItem, 'quota' | 'key'>, per: Period): Counter[] {
    return this.#counters.filter((one) => one.key === key && one.window.quota === quota && one.window.per === per)
  }

  #current(item: Pick<UsageItem, 'quota' | 'key' | 'atMs'>, per: Period): Counter | undefined {
    return this.#countersOf(item, per).find(({ window }) => window.startMs <= item.atMs && item.atMs < window.endMs)
  }

  #lastEnded(item: Pick<UsageItem, 'quota' | 'key' | 'atMs'>, per: Period): Counter | undefined {
    const ended = this.#countersOf(item, per).filter(({ window }) => window.endMs <= item.atMs)
    return ended.sort((a, b) => b.window.endMs - a.window.endMs)[0]
  }

  /** A key's windows do not overlap, and only a new anchor makes one shorter than half of the calendar's. */
  #nextWindow(item: UsageItem, { per, startMs, endMs, nextEndMs }: CalendarWindow): CalendarWindow {
    const fromMs = Math.max(startMs, this.#lastEnded(item, per)?.window.endMs ?? 0)
    const renews = per === 'month' && this.quotas.get(item.quota)!.renewing.has(item.key)
    if (renews || fromMs <= (startMs + endMs) / 2) return { per, startMs: fromMs, endMs, nextEndMs }
    return { per, startMs: fromMs, endMs: nextEndMs, nextEndMs: nextEndMs + (nextEndMs - endMs) }
  }

  #usageOf(item: UsageItem): WindowUsage[] {
    const quota = this.quotas.get(item.quota)!
    const allowances = quota.allowances.get(quota.plans.get(item.key) ?? item.plan ?? '') ?? quota.allowances.get('')!
    return item.windows.map((calendar) => {
      const { window, used, granted } = this.#current(item, calendar.per) ?? {
        window: this.#nextWindow(item, calendar),
        used: 0,
        granted: 0,
      }
      const { per, startMs, endMs } = window
      const tokens = allowances.find((one) => one.per === per)?.tokens
      return { per, limit: tokens === undefined ? null : tokens + granted, used, startMs, endMs }
    })
  }

  #open(item: UsageItem): Counter[] {
    return item.windows.map((calendar) => {
      const counter = this.#current(item, calendar.per) ?? this.#addCounter(item, this.#nextWindow(item, calendar))
      const { window } = counter
      const untilMs = Math.max(window.nextEndMs, this.#readableUntilMs(window))
      window.dropMs = Math.max(window.dropMs, this.#timeMs + Math.ceil((untilMs - item.atMs) * CLOCK_RATE_MAX))
      return counter
    })
  }

  #addCounter(item: UsageItem, bounds: CalendarWindow): Counter {
    const { quota, key, atMs, held } = item
    const isRecorded = this.isRecording
    const nameOf = (one: CalendarWindow) => `${one.per} ${one.startMs} ${one.endMs} ${isRecorded ? one.nextEndMs : ''}`
    let window = this.#windows.find(
      (one) => one.quota === quota && one.isRecorded === isRecorded && nameOf(one) === nameOf(bounds),
    )
    if (window === undefined) {
      const opened = held ? null : { atMs, timeMs: this.#timeMs }
      window = { ...bounds, quota, opened, isRecorded, sinceMs: isRecorded ? atMs : 0, dates: [], dropMs: 0 }
      this.#windows.push(window)
      this.windowsOpened++
    }
    if (bounds.per === 'month') this.quotas.get(quota)!.renewing.delete(key)
    const counter = { key, window, used: 0, granted: 0, cleared: 0, clearedUntilMs: 0 }
    this.#counters.push(counter)
    const all = this.#countersOf(item, bounds.per)
    const { usageWindowsPerPeriodMax, usageMonthsMax } = this.#limits
    if (all.length > (atMs < this.#readableUntilMs(all[0]!.window) ? usageMonthsMax : usageWindowsPerPeriodMax))
      this.#drop([all[0]!])
    return counter
  }

  #drop(counters: readonly Counter[]): void {
    this.#counters = this.#counters.filter((one) => !counters.includes(one))
    for (const { window, used, cleared } of counters)
      if (used + cleared > 0 && this.format >= DROPPED_USAGE_FORMAT)
        this.#dropped.push({ window, wallMs: this.#wallMs })
  }
}
