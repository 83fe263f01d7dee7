/**
 * Handles the commands that charge and adjust the usage of keys, and KeyAnchorSet.
 *
 * Invariant: a take raises a key's usage only if it stays within every allowance of the key's plan, unless the quota is
 * in shadow mode. A request with a fingerprint is executed at most once while it is among the recent requests.
 */
import {
  DEFAULT_ANCHOR,
  FOUND_ESTIMATE_FORMAT,
  type KeyAnchorSet,
  LIMITS,
  OP,
  OVERTAKEN_SKEW_FORMAT,
  PERIODS,
  type Period,
  planOf,
  RESERVATION_FORMAT,
  type Reply,
  type ReservationRef,
  USAGE_OUTCOME,
  USAGE_RECORD_FORMAT,
  USAGE_REVERSAL_FORMAT,
  type UsageAdjust,
  type UsageItem,
  type UsageOutcome,
  type UsageReverse,
  type UsageTake,
  type WindowUsage,
} from '@leasehold/protocol'
import type { Fingerprint } from '../allowances/recent-requests.js'
import { type ChargedTake, isSuperseded } from '../allowances/recent-takes.js'
import type { Reservation } from '../allowances/reservations.js'
import {
  afterReset,
  changesPlan,
  charged,
  lastChangeMs,
  missingField,
  type SettledTake,
  type Settlement,
  settled,
} from '../allowances/tally.js'
import { boundsOf, type Counter, tallyOf, type UsageRow } from '../allowances/usage-table.js'
import { recordsPlans } from '../allowances/window.js'
import { digestOf } from '../idempotency/parameter-digest.js'
import type { RequestRecord } from '../idempotency/record.js'
import { tagConflict } from '../quotas/key-tag.js'
import { notPerKey, ok, rejected } from '../replies.js'
import type { State } from '../state.js'
import { once } from './once.js'
import {
  countersOf,
  isSettled,
  noteReplayedAttempt,
  openReservation,
  reservationOf,
  settleReservation,
  settleUnder,
} from './reservations.js'
import { noSuch, replayChange, succeeded } from './versioned.js'

type TokensByPeriod = { [Per in Period]?: number }

/** A take is never this long on its way. A larger gap comes from wrong clocks, and a new date would not close it. */
const OVERTAKEN_MS_MAX = 60_000

/** The leader's date may be this far behind that of another member. A take is dated again for at most about as long. */
const SKEW_MS_MAX = 500

const NOTHING: UsageOutcome = {
  outcome: 'done',
  replayed: false,
  taken: 0,
  atMs: 0,
  estimate: false,
  item: 0,
  usage: [],
}
export const replyWith = (outcome: Partial<UsageOutcome>): Reply => ok(USAGE_OUTCOME, { ...NOTHING, ...outcome })

/** The plan whose limits apply to the item, or null for the quota's own. The quota must exist. */
function planFor({ quotas, keyPlans }: State, { quota, key, plan, atMs }: UsageItem): string | null {
  const name = keyPlans.at(quota, key, atMs) ?? plan
  return name !== null && planOf(quotas.get(quota)!.spec, name) !== undefined ? name : null
}

/** The key's usage in each of the item's windows. The quota must exist. */
export function usageOf(state: State, item: UsageItem, plan = planFor(state, item)): readonly WindowUsage[] {
  const { quota, key, atMs, windows } = item
  const { quotas, usage } = state
  const { spec } = quotas.get(quota)!
  const { allowances } = plan === null ? spec : planOf(spec, plan)!
  const row = usage.table.get(quota, key)
  return windows.map((calendar) => {
    const { per } = calendar
    const counter = usage.current(row, per, atMs)
    const { startMs, endMs } = counter === null ? usage.nextWindow(row, item, calendar) : boundsOf(counter)
    const allowance = allowances?.find((one) => one.per === per)
    const limit = allowance === undefined ? null : allowance.tokens + (counter?.state.tally?.granted ?? 0)
    return { per, limit, used: counter?.used ?? 0, startMs, endMs }
  })
}

/** The tokens that all of a key's allowances have left. */
export function tokensLeft(usage: readonly WindowUsage[]): number {
  let left = Number.POSITIVE_INFINITY
  for (const { limit, used } of usage) if (limit !== null) left = Math.min(left, limit - used)
  return Math.max(0, left)
}

/** The tokens that earlier items of the same take need from the same key. */
export function tokensBefore(items: readonly UsageItem[], index: number): number {
  const { quota, key } = items[index]!
  let tokens = 0
  for (let at = 0; at < index; at++)
    if (items[at]!.quota === quota && items[at]!.key === key) tokens += items[at]!.tokens
  return tokens
}

/** Returns null if the item can be executed. */
export function checkItem({ quotas, anchors }: State, item: UsageItem): Reply | null {
  const { quota, key } = item
  if (quotas.get(quota)?.version !== item.version || (anchors.get(quota, key) ?? DEFAULT_ANCHOR) !== item.anchor)
    return replyWith({ outcome: 'outdated' })
  return checkWindows(item)
}

/** A fault in one member's calendar must not stop every replica. */
export function checkWindows({ quota, atMs, windows }: UsageItem): Reply | null {
  let isDated = windows.length > 0
  for (const { startMs, endMs, nextEndMs } of windows) isDated &&= startMs <= atMs && atMs < endMs && endMs < nextEndMs
  if (isDated) return null
  return rejected('INTERNAL', `the windows computed for ${quota} do not contain the date ${atMs}; nothing was executed`)
}

/** Also fences the earlier attempts of the take. */
function refuse({ recentTakes }: State, command: UsageTake, outcome: Partial<UsageOutcome>): Reply {
  if (command.attempt > 1) recentTakes.markFenced(command, command.attempt)
  return replyWith(outcome)
}

function replay(state: State, take: UsageTake, earlier: ChargedTake): Reply {
  const { recentTakes, meta } = state
  if (meta.row.format >= USAGE_REVERSAL_FORMAT) recentTakes.setReplays(take, recentTakes.replaysOf(take) + 1)
  noteReplayedAttempt(state, take)
  return replayed(earlier, reservationOf(state, take))
}

const replayed = ({ tokens, takenAtMs, estimate }: ChargedTake, reservation?: ReservationRef): Reply =>
  replyWith({ replayed: true, taken: tokens, atMs: takenAtMs, estimate, reservation })

export function usageReverse(state: State, command: UsageReverse): Reply {
  const { recentTakes, usage } = state
  const earlier = recentTakes.find(command)
  if (earlier.state === 'fenced' || earlier.state === 'refunded') return replyWith({})
  // The other attempt may have been admitted.
  if (earlier.state === 'charged' && recentTakes.replaysOf(command) > 0) return replayed(earlier)
  for (const item of command.items) {
    const { tokens } = item
    const refund = { takenAtMs: command.takenAtMs, tokens: -tokens, estimate: command.estimate ? tokens : 0 }
    settle(state, item, countersToReverse(usage, item, command.takenAtMs), refund)
  }
  recentTakes.markFenced(command, command.attempt)
  return replyWith({})
}

export function usageTake(state: State, command: UsageTake): Reply {
  const { attempt, upTo, items, estimate = false, ttlMs } = command
  const earlier = state.recentTakes.find(command)
  if (earlier.state === 'charged') return replay(state, command, earlier)
  if (isSuperseded(earlier, attempt)) return replyWith({ outcome: 'superseded' })
  const first = items[0]
  if (first === undefined) return refuse(state, command, { outcome: 'unknown' })
  for (const item of items) {
    const rejection = checkItem(state, item)
    if (rejection !== null) return rejection
  }
  const plans = items.map((item) => planFor(state, item))
  let taken = first.tokens
  let endMs = Number.POSITIVE_INFINITY
  for (let index = 0; index < items.length; index++) {
    const item = items[index]!
    const usage = usageOf(state, item, plans[index])
    for (const window of usage) endMs = Math.min(endMs, window.endMs)
    if (state.quotas.get(item.quota)!.spec.shadow) continue
    const left = tokensLeft(usage) - tokensBefore(items, index)
    if (left < (upTo ? 1 : item.tokens)) return refuse(state, command, { outcome: 'denied', item: index, usage })
    if (upTo) taken = Math.min(taken, left)
  }
  if (isOvertaken(state, items, plans, endMs)) return replyWith({ outcome: 'outdated' })
  const counters: Counter[] = []
  for (const [index, item] of items.entries())
    counters.push(...charge(state, item, plans[index]!, upTo ? taken : item.tokens, estimate))
  const atMs = state.usage.dateTake(counters, first.atMs)
  state.recentTakes.markCharged(command, taken, atMs, estimate)
  const usage = usageOf(state, first, plans[0])
  const outcome = { outcome: 'done', replayed: false, taken, atMs, estimate, item: 0, usage } as const
  if (ttlMs === undefined) return ok(USAGE_OUTCOME, outcome)
  const take = { id: command.id, check: command.check, attempt }
  const reserved = { tokens: taken, takenAtMs: atMs, plan: plans[0]!, take }
  return ok(USAGE_OUTCOME, Object.assign(outcome, { reservation: openReservation(state, first, reserved, ttlMs) }))
}

/**
 * Whether a take must be dated again: one of its windows ended while it was on its way, and before a reset, a change of
 * plan or a subscription that it follows in the log. No `takenAtMs` could then lead its settle to the right amounts.
 * `endMs` is the first end of the keys' own windows, which differ from the calendar's after a change of zone or anchor.
 */
function isOvertaken(
  { usage, wallMs, meta }: State,
  items: readonly UsageItem[],
  plans: readonly (string | null)[],
  endMs: number,
): boolean {
  if (wallMs + (meta.row.format >= OVERTAKEN_SKEW_FORMAT ? SKEW_MS_MAX : 0) < endMs) return false
  return items.some((item, index) =>
    item.windows.some(({ per }) => {
      const counter = usage.current(usage.table.get(item.quota, item.key), per, item.atMs)
      if (counter === null) return false
      const [{ window, cut }, tally] = [counter.state, tallyOf(counter)]
      const isChange = recordsPlans(window) && changesPlan(tally, { plan: plans[index]!, named: item.plan })
      const boundaryMs = Math.max(lastChangeMs(tally), isChange ? window.lastAtMs : 0, (cut?.startMs ?? 0) - 1)
      return endMs <= boundaryMs + 1 && boundaryMs - item.atMs <= OVERTAKEN_MS_MAX
    }),
  )
}

/** Adds tokens to the item's current windows, and returns their counters. */
function charge(
  { usage, limits }: State,
  item: UsageItem,
  takePlan: string | null,
  tokens: number,
  isEstimate: boolean,
): readonly Counter[] {
  const counters = usage.open(item, takePlan)
  for (const counter of counters) {
    const { window, tally } = counter.state
    const plan = recordsPlans(window) ? takePlan : null
    if (tally === null && !isEstimate && counter.state.plan === plan)
      counter.used = Math.min(counter.used + tokens, Number.MAX_SAFE_INTEGER)
    else
      usage.table.setTally(
        counter,
        charged(tallyOf(counter), { plan, named: item.plan, tokens, isEstimate }, window.lastAtMs, limits),
      )
  }
  return counters
}

function settle(
  { usage, meta }: State,
  { plan }: UsageItem,
  counters: readonly Counter[],
  amounts: Pick<Settlement, 'takenAtMs' | 'tokens' | 'estimate'>,
): void {
  const settlement = { ...amounts, named: plan, findsEstimate: meta.row.format >= FOUND_ESTIMATE_FORMAT }
  for (const counter of counters) usage.table.setTally(counter, settled(tallyOf(counter), settlement))
}

export function usageAdjust(state: State, command: UsageAdjust): Reply {
  const { kind, takenAtMs, item, principal, takeId, takeCheck = 0 } = command
  const recent = kind === 'grant' ? state.recentGrants : state.recentAdjustments
  if (recent.find(command) !== null) return replyWith({ replayed: true })
  const isRecording = state.meta.row.format >= USAGE_RECORD_FORMAT
  // The windows of a take exist whatever has become of its quota.
  const rejection =
    isRecording && takenAtMs > 0 ? null : (checkItem(state, item) ?? tagConflict(state, item, command.ifTag))
  if (rejection !== null) return rejection
  const reservation = reservationIn(command)
  if (reservation !== null && isSettled(state, reservation)) return replyWith({ outcome: 'superseded', replayed: true })
  // Before it is remembered, or its retry would succeed.
  const refusal = checkBilled(state, command, reservation)
  if (refusal !== null) return refusal
  recent.add(command, 0, item.atMs)
  if (takeId !== undefined && !abandon(state, { id: takeId, check: takeCheck }))
    return replyWith({ outcome: 'superseded' })
  if (reservation !== null) settleReservation(state, reservation, item.tokens)
  else if (command.bills === 'charge') applyDatedCharge(state, command)
  else if (kind === 'settle') applySettle(state, command)
  else {
    const tokens = kind === 'grant' ? applyGrant(state, command) : applyReset(state, command, isRecording)
    // These change what a customer is billed, and are an operator's doing.
    state.events.emitQuota('quotaSet', item.quota, item.version, principal, item.key, { kind, tokens })
  }
  return replyWith({})
}

/** Returns null if the command need not be billed, or if a window will bill it. */
function checkBilled(state: State, command: UsageAdjust, reservation: Reservation | null): Reply | null {
  const { bills, item, takenAtMs } = command
  const rejection =
    bills === 'charge' && item.windows.length > 0 ? checkItem(state, { ...item, atMs: takenAtMs }) : null
  if (rejection !== null) return rejection
  if (bills === undefined || isBilled(state, command, reservation)) return null
  return rejected(
    'USAGE_DROPPED',
    `the settle was not billed: ${item.quota} keeps no usage of this key for the date of its take, ${takenAtMs}. ` +
      'To bill its cost in the current window, charge it without a take',
  )
}

function isBilled(state: State, command: UsageAdjust, reservation: Reservation | null): boolean {
  const { quotas, usage } = state
  const { bills, item, takenAtMs, estimate = 0 } = command
  // The key's own month counts first: the item's follows today's anchor and time zone, and may be too old to be listed.
  if (bills === 'charge')
    return (
      countersAt(usage, item, takenAtMs).length > 0 ||
      (item.windows.length > 0 && takenAtMs >= usage.droppedUntilMs(item.quota))
    )
  // One without periods has been billed already (see `reservationOf`).
  if (reservation !== null) return reservation.periods === 0 || countersOf(state, reservation).length > 0
  if (countersOfTake(usage, item, takenAtMs, estimate > 0).length > 0) return true
  // A take of several quotas has one date, also for those that have only rates.
  const hasOnlyRates = item.windows.length === 0 && quotas.get(item.quota)?.spec.perKey === true
  return hasOnlyRates && !usage.hasDroppedSince(item.quota, takenAtMs)
}

function reservationIn(command: UsageAdjust): Reservation | null {
  const { reservationId: id, expiresMs = 0, countedPlan: plan = null, periods = 0, estimate: tokens = 0 } = command
  const { item, takenAtMs } = command
  return id === undefined ? null : { quota: item.quota, key: item.key, tokens, takenAtMs, id, expiresMs, plan, periods }
}

/** Abandons one attempt of a take. If that was the last, returns true, and a later attempt is charged again. */
function abandon({ recentTakes }: State, take: Fingerprint): boolean {
  if (recentTakes.find(take).state !== 'charged') return false
  const replays = recentTakes.replaysOf(take)
  if (replays > 0) recentTakes.setReplays(take, replays - 1)
  else recentTakes.markRefunded(take)
  return replays === 0
}

/** Only an addition to the current windows creates counters. Without `bills`, a settle that finds none is ignored. */
function applySettle(state: State, { item, takenAtMs, estimate = 0 }: UsageAdjust): void {
  const { usage } = state
  const { tokens } = item
  if (takenAtMs > 0)
    settle(state, item, countersOfTake(usage, item, takenAtMs, estimate > 0), { takenAtMs, tokens, estimate })
  else if (tokens > 0) charge(state, item, planFor(state, item), tokens, false)
  else
    settle(state, item, currentCounters(usage, item), {
      takenAtMs: Number.POSITIVE_INFINITY,
      tokens,
      estimate: 0,
    })
}

/** Unless the charge names a plan, the key's takes show better than its present plan which one it had at that date. */
function applyDatedCharge(state: State, { item, takenAtMs }: UsageAdjust): void {
  const plan = planFor(state, { ...item, atMs: takenAtMs })
  const isNamed = plan !== null && plan === item.plan
  const amounts = { takenAtMs, tokens: item.tokens, estimate: 0 }
  state.usage.openPast(item, takenAtMs, plan)
  for (const counter of countersAt(state.usage, item, takenAtMs)) {
    if (isNamed || tallyOf(counter).plans.length === 0) settleUnder(state, counter, plan, amounts)
    else settle(state, item, [counter], amounts)
  }
}

/** Returns the change for each period. */
function applyGrant(state: State, { item, per }: UsageAdjust): TokensByPeriod {
  const { usage } = state
  const counters = item.tokens > 0 ? usage.open(item, planFor(state, item)) : currentCounters(usage, item)
  const tokens = noTokens(item, per)
  for (const counter of counters) {
    const { window } = counter.state
    if (!(window.per in tokens)) continue
    const tally = tallyOf(counter)
    const granted = Math.max(0, Math.min(LIMITS.allowanceTokensMax, tally.granted + item.tokens))
    tokens[window.per] = granted - tally.granted
    usage.table.setTally(counter, { ...tally, granted })
  }
  return tokens
}

/** Returns the tokens that were cleared in each period. Older formats cannot store them. */
function applyReset({ usage, meta }: State, { item, per }: UsageAdjust, isRecording: boolean): TokensByPeriod {
  const tokens = noTokens(item, isRecording ? per : null)
  for (const counter of currentCounters(usage, item)) {
    const { window } = counter.state
    if (!(window.per in tokens)) continue
    const tally = tallyOf(counter)
    // The window does not know the dates of takes from before it recorded them.
    const latestMs = Math.max(window.lastAtMs, recordsPlans(window) ? 1 : item.atMs)
    tokens[window.per] = counter.used
    // An expired reservation leaves no usage, but its late settle must still find its side of the reset.
    if (isRecording && counter.used === 0 && meta.row.format < RESERVATION_FORMAT) continue
    usage.table.setTally(counter, isRecording ? afterReset(tally, latestMs) : { ...tally, plans: [] })
  }
  return tokens
}

const noTokens = ({ windows }: UsageItem, only: Period | null): TokensByPeriod =>
  Object.fromEntries(windows.flatMap(({ per }) => (per === (only ?? per) ? [[per, 0]] : [])))

function rowToChange(usage: State['usage'], { quota, key }: UsageItem): UsageRow | undefined {
  const row = usage.table.get(quota, key)
  if (row !== undefined) usage.table.touch(row)
  return row
}

/** The existing counters for the item's windows. */
function currentCounters(usage: State['usage'], item: UsageItem): Counter[] {
  const row = rowToChange(usage, item)
  return item.windows.flatMap(({ per }) => usage.current(row, per, item.atMs) ?? [])
}

/** The counters that this item of a take was charged to. Only `takenAtMs` shows on which side of a cut that was. */
function countersToReverse(usage: State['usage'], item: UsageItem, takenAtMs: number): Counter[] {
  const row = rowToChange(usage, item)
  return item.windows.flatMap(({ per }) => {
    const counter = usage.find(row, per, takenAtMs)
    return counter?.state.cut ? counter : (usage.find(row, per, item.atMs) ?? [])
  })
}

const periodsIn = ({ windows }: UsageItem): readonly Period[] => windows.map(({ per }) => per)

/**
 * The counters that a take was charged to, although its quota may count other periods by now. Unless `isExact`, the date
 * may be the caller's own choice, so the periods that are counted now are always included.
 */
function countersOfTake(usage: State['usage'], item: UsageItem, takenAtMs: number, isExact: boolean): Counter[] {
  const always = isExact ? [] : periodsIn(item)
  return countersAt(usage, item, takenAtMs).filter(
    (counter) => always.includes(counter.state.window.per) || hasTakeAt(counter, takenAtMs),
  )
}

function countersAt(usage: State['usage'], item: UsageItem, atMs: number): Counter[] {
  const row = rowToChange(usage, item)
  return PERIODS.flatMap((per) => usage.find(row, per, atMs) ?? [])
}

const hasTakeAt = ({ state: { window } }: Counter, takenAtMs: number): boolean =>
  window.firstAtMs <= takenAtMs && takenAtMs <= window.lastAtMs

export function periodsOfTake({ usage }: State, quota: string, key: string, takenAtMs: number): readonly Period[] {
  const row = usage.table.get(quota, key)
  return PERIODS.filter((per) => {
    const counter = usage.find(row, per, takenAtMs)
    return counter !== null && hasTakeAt(counter, takenAtMs)
  })
}

/** The usage no longer shows the take of a settle that has been executed, so its repeat is not checked. */
export function missingSettleField(
  state: State,
  quota: string,
  key: string,
  settle: Fingerprint,
  take: SettledTake,
): ReturnType<typeof missingField> {
  const per = periodsOfTake(state, quota, key, take.takenAtMs)[0]
  if (per === undefined || state.recentAdjustments.find(settle) !== null) return null
  return missingField(tallyOf(state.usage.find(state.usage.table.get(quota, key), per, take.takenAtMs)!), take)
}

export function keyAnchorSet(state: State, command: KeyAnchorSet): Reply {
  const { name, key, anchor } = command
  return once(state, command, digestOf([OP.keyAnchorSet, name, key, anchor]), replayChange('quota'), setAnchor)
}

function setAnchor(state: State, { name, key, anchor, principal }: KeyAnchorSet, record: RequestRecord | null): Reply {
  const { quotas, anchors, assignments } = state
  const quota = quotas.get(name)
  if (quota === null) return noSuch('quota', name)
  if (!quota.spec.perKey) return notPerKey(name)
  const before = anchors.get(name, key)
  if (before !== anchor) {
    const noRoom = assignments.checkRoom('anchors', name, key)
    if (noRoom !== null) return noRoom
    if (anchor === null) anchors.remove(name, key)
    else anchors.set(name, key, anchor, state.meta.row.format >= USAGE_RECORD_FORMAT)
    state.events.emitQuota('quotaSet', name, quota.version, principal, key, {
      kind: 'anchor',
      from: before,
      to: anchor,
    })
  }
  return succeeded(state, 'quota', quota.version, record)
}
