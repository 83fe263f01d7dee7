/** Builds the responses to Envoy: a status for each descriptor, and the headers that a check would send. Pure. */
import { type Exceeded, type LimitState, type Period, rateLimitHeaderValues, type Taken } from '@leasehold/protocol'
import { denialHeaders } from '../responses.js'
import type { DescriptorRule } from './descriptors.js'
import { CODE, type Response, type Status, UNIT } from './messages.js'

const UINT32_MAX = 2 ** 32 - 1
const UNIT_OF_WINDOW_MS: Readonly<Record<number, number>> = {
  1000: UNIT.second,
  60000: UNIT.minute,
  3600000: UNIT.hour,
  86400000: UNIT.day,
}

/** `balances` lacks the rules that were not decided. */
export function admission(rules: readonly DescriptorRule[], balances: ReadonlyMap<DescriptorRule, Taken>): Response {
  const states: string[] = []
  const policies: string[] = []
  const statuses = rules.map((rule) => {
    const taken = balances.get(rule)
    if (taken === undefined || taken.shadow) return { code: CODE.ok }
    const { rateLimit, policy } = rateLimitHeaderValues(rule.item.quota, taken)
    states.push(rateLimit)
    policies.push(policy)
    return statusOf(CODE.ok, rule.item.quota, taken)
  })
  const headers = [
    { name: 'ratelimit', value: states.join(', ') },
    { name: 'ratelimit-policy', value: policies.join(', ') },
  ]
  return { code: CODE.ok, statuses, headers: states.length === 0 ? [] : headers }
}

export function denial(rules: readonly DescriptorRule[], denied: DescriptorRule, exceeded: Exceeded): Response {
  const { quota } = denied.item
  const statuses = rules.map((rule) =>
    rule === denied ? statusOf(CODE.overLimit, quota, exceeded) : { code: CODE.ok },
  )
  return { ...rejection(0, denialHeaders(quota, exceeded)), statuses }
}

/** Denies a call that no limit has decided. */
export function rejection(descriptors: number, headers: Record<string, string>): Response {
  const all = { 'Leasehold-Error': 'QUOTA_EXCEEDED', 'Cache-Control': 'no-store', ...headers }
  return {
    code: CODE.overLimit,
    statuses: Array<Status>(descriptors).fill({ code: CODE.overLimit }),
    headers: Object.entries(all).map(([name, value]) => ({ name: name.toLowerCase(), value })),
  }
}

/** A status has room for one limit, so it gets the tightest. */
function statusOf(code: number, name: string, balance: Taken | Exceeded): Status {
  const tightest = balance.limits?.toSorted(byTightness)[0]
  const { limit, windowMs = 0, resetMs } = tightest ?? balance
  const unit = tightest?.kind === 'allowance' ? UNIT[tightest.name as Period] : UNIT_OF_WINDOW_MS[windowMs]
  return {
    code,
    limit: { name, tokens: Math.min(limit, UINT32_MAX), unit: unit ?? UNIT.unknown },
    remaining: Math.min(Math.max(0, balance.remaining), UINT32_MAX),
    reset: { seconds: Math.ceil(resetMs / 1_000) },
  }
}

const byTightness = (a: LimitState, b: LimitState): number => a.remaining - b.remaining || b.resetMs - a.resetMs
