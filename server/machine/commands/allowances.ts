/**
 * Handles the commands that charge and adjust the usage of keys, and KeyAnchorSet.
 *
 * Invariant: a take raises a key's usage only if it stays within every allowance of the key's plan, unless the quota is
 * in shadow mode. A request with a fingerprint is executed at most once while it is among the recent requests.
 */
import {
  DEFAULT_ANCHOR,
  type KeyAnchorSet,
  LIMITS,
  OP,
  planOf,
  type Reply,
  USAGE_OUTCOME,
  USAGE_REVERSAL_FORMAT,
  type UsageAdjust,
  type UsageItem,
  type UsageOutcome,
  type UsageReverse,
  type UsageTake,
  type WindowUsage,
} from '@leasehold/protocol'
import type { Fingerprint, RecentRequest } from '../allowances/recent-requests.js'
import type { Counter } from '../allowances/usage-table.js'
import { digestOf } from '../idempotency/parameter-digest.js'
import type { RequestRecord } from '../idempotency/record.js'
import { atClusterLimit, ok, rejected } from '../replies.js'
import type { State } from '../state.js'
import { once } from './once.js'
import { noSuch, replayChange, succeeded } from './versioned.js'

const NOTHING: UsageOutcome = { outcome: 'done', replayed: false, taken: 0, atMs: 0, item: 0, usage: [] }
const replyWith = (outcome: Partial<UsageOutcome>): Reply => ok(USAGE_OUTCOME, { ...NOTHING, ...outcome })
const clamp = (value: number, max: number): number => Math.max(0, Math.min(max, value))

/** The key's usage in each of the item's windows. The quota must exist. */
export function usageOf({ quotas, keyPlans, usage }: State, item: UsageItem): readonly WindowUsage[] {
  const { quota, key, atMs, windows } = item
  const { spec } = quotas.get(quota)!
  const plan = keyPlans.get(quota, key) ?? item.plan
  const { allowances } = (plan !== null && planOf(spec, plan)) || spec
  const row = usage.table.get(quota, key)
  return windows.map((calendar) => {
    const { per } = calendar
    const counter = usage.find(row, per, atMs)
    const { startMs, endMs } = counter?.window ?? usage.nextWindow(row, calendar, atMs)
    const allowance = allowances?.find((one) => one.per === per)
    const limit = allowance === undefined ? null : allowance.tokens + (counter?.granted ?? 0)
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

/** Returns null if the item can be executed. A fault in one member's calendar must not stop every replica. */
function checkItem({ quotas, anchors }: State, item: UsageItem): Reply | null {
  const { quota, key, atMs, windows } = item
  if (quotas.get(quota)?.version !== item.version || (anchors.get(quota, key) ?? DEFAULT_ANCHOR) !== item.anchor)
    return replyWith({ outcome: 'outdated' })
  let isDated = windows.length > 0
  for (const { startMs, endMs, nextEndMs } of windows) isDated &&= startMs <= atMs && atMs < endMs && endMs < nextEndMs
  if (isDated) return null
  return rejected('INTERNAL', `the windows computed for ${quota} do not contain the date ${atMs}; nothing was executed`)
}

/** Also fences the earlier attempts of the take. */
function refuse({ recentTakes }: State, command: UsageTake, outcome: Partial<UsageOutcome>): Reply {
  if (command.attempt > 1) recentTakes.add(command, -command.attempt, 0)
  return replyWith(outcome)
}

/** The fingerprint under which the replay of a take is remembered. No take has it, because `check` has 30 bits. */
const replayMarkOf = ({ id, check }: Fingerprint): Fingerprint => ({ id, check: (check % 2 ** 30) + 2 ** 30 })

/** A take that has been replayed may have been admitted, so it is marked against a reversal. */
function replay({ meta, recentTakes }: State, command: Fingerprint, { outcome, atMs }: RecentRequest): Reply {
  const mark = replayMarkOf(command)
  if (meta.row.format >= USAGE_REVERSAL_FORMAT && recentTakes.find(mark) === null) recentTakes.add(mark, 0, 0)
  return replyWith({ replayed: true, taken: outcome, atMs })
}

export function usageReverse(state: State, command: UsageReverse): Reply {
  const { recentTakes, usage } = state
  const earlier = recentTakes.find(command)
  if (earlier !== null && earlier.outcome <= 0) return replyWith({})
  if (earlier !== null && recentTakes.find(replayMarkOf(command)) !== null) return replay(state, command, earlier)
  for (const item of command.items) charge(countersAt(usage, item, item.atMs), -item.tokens)
  recentTakes.add(command, -command.attempt, 0)
  return replyWith({})
}

export function usageTake(state: State, command: UsageTake): Reply {
  const { attempt, upTo, items } = command
  const earlier = state.recentTakes.find(command)
  if (earlier !== null && earlier.outcome > 0) return replay(state, command, earlier)
  if (earlier !== null && attempt < -earlier.outcome) return replyWith({ outcome: 'superseded' })
  const first = items[0]
  if (first === undefined) return refuse(state, command, { outcome: 'unknown' })
  for (const item of items) {
    const rejection = checkItem(state, item)
    if (rejection !== null) return rejection
  }
  let taken = first.tokens
  for (let index = 0; index < items.length; index++) {
    const item = items[index]!
    if (state.quotas.get(item.quota)!.spec.shadow) continue
    const usage = usageOf(state, item)
    const left = tokensLeft(usage) - tokensBefore(items, index)
    if (left < (upTo ? 1 : item.tokens)) return refuse(state, command, { outcome: 'denied', item: index, usage })
    if (upTo) taken = Math.min(taken, left)
  }
  for (const item of items) charge(state.usage.open(item), upTo ? taken : item.tokens)
  const { atMs } = first
  state.recentTakes.add(command, taken, atMs)
  return ok(USAGE_OUTCOME, { outcome: 'done', replayed: false, taken, atMs, item: 0, usage: usageOf(state, first) })
}

function charge(counters: readonly Counter[], tokens: number): void {
  for (const counter of counters) counter.used = clamp(counter.used + tokens, Number.MAX_SAFE_INTEGER)
}

export function usageAdjust(state: State, command: UsageAdjust): Reply {
  const { kind, per, item, principal } = command
  const recent = kind === 'grant' ? state.recentGrants : state.recentAdjustments
  if (recent.find(command) !== null) return replyWith({ replayed: true })
  const rejection = checkItem(state, item)
  if (rejection !== null) return rejection
  const counters = countersToAdjust(state, command)
  if (kind === 'grant') {
    for (const counter of counters)
      if ((per ?? counter.window.per) === counter.window.per)
        state.usage.table.setGranted(counter, clamp((counter.granted ?? 0) + item.tokens, LIMITS.allowanceTokensMax))
  } else charge(counters, kind === 'reset' ? Number.NEGATIVE_INFINITY : item.tokens)
  // These change what a customer is billed, and are an operator's doing.
  if (kind !== 'settle') state.events.emitQuota('quotaSet', item.quota, item.version, principal, item.key)
  recent.add(command, 0, item.atMs)
  return replyWith({})
}

/** Only an addition to the current windows creates counters. A settle for a window that has been dropped is ignored. */
function countersToAdjust({ usage }: State, { item, takenAtMs }: UsageAdjust): readonly Counter[] {
  return takenAtMs === 0 && item.tokens > 0 ? usage.open(item) : countersAt(usage, item, takenAtMs || item.atMs)
}

/** The item's existing counters for this date, which are about to change. */
function countersAt(usage: State['usage'], item: UsageItem, atMs: number): readonly Counter[] {
  const row = usage.table.get(item.quota, item.key)
  if (row !== undefined) usage.table.touch(row)
  return item.windows.flatMap(({ per }) => usage.find(row, per, atMs) ?? [])
}

export function keyAnchorSet(state: State, command: KeyAnchorSet): Reply {
  const { name, key, anchor } = command
  return once(state, command, digestOf([OP.keyAnchorSet, name, key, anchor]), replayChange('quota'), setAnchor)
}

function setAnchor(state: State, { name, key, anchor, principal }: KeyAnchorSet, record: RequestRecord | null): Reply {
  const { quotas, anchors, limits } = state
  const quota = quotas.get(name)
  if (quota === null) return noSuch('quota', name)
  if (!quota.spec.perKey) return rejected('QUOTA_CONFLICT', `${name} is not a per-key quota`)
  const before = anchors.get(name, key)
  if (before !== anchor) {
    if (before === null && anchors.table.size >= limits.keyAnchorsMax)
      return atClusterLimit('anchor', limits.keyAnchorsMax)
    anchors.set(name, key, anchor)
    state.events.emitQuota('quotaSet', name, quota.version, principal, key)
  }
  return succeeded(state, 'quota', quota.version, record)
}
