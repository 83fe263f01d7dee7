/** What the contenders of contention.long.ts report, and the two checks of their joint history. */
import type { ChainedEvent } from '@leasehold/protocol'
import { checkModel } from '../system/chaos/checker.js'
import { type HistoryOperation, writeLines } from '../system/linearizability/write-lines.js'

export const TTL_MS = 1_000
/** Every contender runs one loop for each of these leases. */
export const LEASES = [
  { key: 'try', waitMs: 0, slots: 1 },
  { key: 'queue', waitMs: 5_000, slots: 1 },
  { key: 'slots', waitMs: 5_000, slots: 2 },
] as const
export type LeaseTerms = (typeof LEASES)[number]

/** CLOCK_MONOTONIC, which on Linux is the same in every process and in both languages. */
export const nowMs = (): number => Number(process.hrtime.bigint() / 1_000n) / 1_000

/** One line of a contender's output: a call of its client library, with all retries, or a check of its lease. */
export interface Report {
  /** `valid`: at `fromMs` the library promised that the lease lasts until `toMs`. `suspend`: the process now stops. */
  readonly f: 'acquire' | 'renew' | 'release' | 'valid' | 'suspend'
  readonly key: string
  readonly fromMs: number
  readonly toMs: number
  /** A loss is `unknown`, because the library may have detected it without asking the cluster. */
  readonly outcome: 'ok' | 'held' | 'unknown'
  readonly token?: number
  readonly slot?: number
}
export type HolderReport = Report & { readonly holder: string }

function operationOf({ f, key, fromMs, toMs, outcome, token, slot }: Report): HistoryOperation {
  const { waitMs, slots } = LEASES.find((terms) => terms.key === key)!
  const acquire = { ttlMs: TTL_MS, slots, ...(waitMs > 0 && { waitMs }) }
  const input = f === 'acquire' ? acquire : f === 'renew' ? { token, ttlMs: TTL_MS } : { token }
  const value = f !== 'acquire' ? true : outcome === 'held' ? null : { token, slot }
  return { f, key, input, calledMs: fromMs, end: outcome === 'unknown' ? null : { atMs: toMs, type: 'ok', value } }
}

/**
 * A library may give up a grant that its caller never sees, such as an offer that it could not claim in time. Others
 * find the lease held meanwhile. Each such grant in `events` becomes an acquire with an unknown outcome, called no
 * earlier than its holder's previous grant.
 */
function unseenGrants(reports: readonly HolderReport[], events: readonly ChainedEvent[]): HistoryOperation[] {
  const grants = reports.filter(({ f, outcome }) => f === 'acquire' && outcome === 'ok')
  const seen = new Set(grants.map(({ token }) => token))
  return events.flatMap(({ type, cause, name, holder, token }) => {
    const starts = (type === 'granted' || type === 'offered') && cause !== 'claim'
    const own = starts && !seen.has(token) ? reports.filter((one) => one.holder === holder && one.key === name) : []
    if (own.length === 0) return []
    const previous = own.findLast((one) => one.f === 'acquire' && one.outcome === 'ok' && one.token! < token)
    const input = { ttlMs: TTL_MS, waitMs: 1, slots: LEASES.find(({ key }) => key === name)!.slots }
    return [{ f: 'acquire', key: name, input, calledMs: (previous ?? own[0]!).fromMs, end: null }]
  })
}

export function checkCalls(reports: readonly HolderReport[], events: readonly ChainedEvent[]) {
  const calls = reports.filter(({ f }) => f !== 'valid' && f !== 'suspend').map(operationOf)
  const unseen = unseenGrants(reports, events)
  return { ...checkModel('lease', writeLines([...calls, ...unseen])), unseen: unseen.length }
}

/** Describes each pair of grants of one slot that their holders believed valid at the same time. */
export function overlaps(reports: readonly HolderReport[]): string[] {
  const beliefs = new Map<number, HolderReport>()
  for (const report of reports) {
    const { f, token, fromMs, toMs } = report
    const known = beliefs.get(token!)
    if (f === 'valid') beliefs.set(token!, { ...(known ?? report), toMs: Math.max(toMs, known?.toMs ?? 0) })
    if (f === 'release' && known) beliefs.set(token!, { ...known, toMs: Math.min(known.toMs, fromMs) })
  }
  const found: string[] = []
  const latest = new Map<string, HolderReport>()
  for (const belief of [...beliefs.values()].sort((a, b) => a.fromMs - b.fromMs)) {
    const slot = `${belief.key} slot ${belief.slot}`
    const other = latest.get(slot)
    if (other !== undefined && other.toMs > belief.fromMs)
      found.push(`${slot}: ${other.holder} (token ${other.token}) overlaps ${belief.holder} (token ${belief.token})`)
    if (other === undefined || other.toMs < belief.toMs) latest.set(slot, belief)
  }
  return found
}
