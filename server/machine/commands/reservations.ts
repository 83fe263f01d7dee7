/**
 * Opens, settles and expires the reservations that have a TTL.
 *
 * Invariant: an estimate is refunded exactly once, by whichever of its settle and its expiry removes the row. A settle
 * that finds no row refunds nothing: before the TTL has passed it is a repeat, and afterward it charges the actual cost.
 */
import {
  LATEST_ATTEMPT_FORMAT,
  PERIODS,
  type Period,
  type ReservationRef,
  SETTLED_FENCE_FORMAT,
  type UsageItem,
} from '@leasehold/protocol'
import type { Fingerprint } from '../allowances/recent-requests.js'
import type { OpenReservation, Reservation } from '../allowances/reservations.js'
import { type Settlement, settled, totalOf } from '../allowances/tally.js'
import { type Counter, tallyOf } from '../allowances/usage-table.js'
import { recordsPlans } from '../allowances/window.js'
import type { State } from '../state.js'

/** Tokens that return to an allowance after this much cluster time, unless they are settled first. */
export interface ExpiringTokens {
  readonly inMs: number
  readonly tokens: number
}

const bitOf = (per: Period): number => 1 << PERIODS.indexOf(per)

/** Call after the take has been charged and remembered, so that its ID is newer than its windows. */
export function openReservation(
  state: State,
  { quota, key, windows }: UsageItem,
  taken: Pick<OpenReservation, 'tokens' | 'takenAtMs' | 'plan' | 'take'>,
  ttlMs: number,
): ReservationRef {
  const [id, expiresMs] = [state.nextToken(), state.time.nowMs + ttlMs]
  const periods = windows.reduce((bits, { per }) => bits | bitOf(per), 0)
  state.reservations.add({ quota, key, id, expiresMs, periods, ...taken })
  state.recentTakes.setReservation(taken.take, id, expiresMs)
  return { id, expiresMs, plan: taken.plan, periods }
}

/** The reservation of a take that is replayed, if it had a TTL. Once it is settled it has no periods, so it cannot be charged again. */
export function reservationOf({ recentTakes, reservations }: State, take: Fingerprint): ReservationRef | undefined {
  const latest = recentTakes.reservationOf(take)
  if (latest === null) return undefined
  const { plan = null, periods = 0 } = reservations.get(latest.id) ?? {}
  return { ...latest, plan, periods }
}

/** Call when a take is replayed. Its caller has given up every earlier attempt, so `close` must fence those too. */
export function noteReplayedAttempt({ recentTakes, reservations, meta }: State, take: OpenReservation['take']): void {
  const latest = meta.row.format >= LATEST_ATTEMPT_FORMAT ? recentTakes.reservationOf(take) : null
  const open = latest && reservations.get(latest.id)
  if (!open || open.take.attempt >= take.attempt) return
  reservations.remove(open.id)
  reservations.add({ ...open, take: { ...open.take, attempt: take.attempt } })
}

function findOpen({ reservations }: State, { id, quota, key }: Reservation): OpenReservation | null {
  const open = reservations.get(id)
  return open?.quota === quota && open.key === key ? open : null
}

/** After its TTL, a settled reservation cannot be told from an expired one. */
export const isSettled = (state: State, named: Reservation): boolean =>
  state.time.nowMs < named.expiresMs && findOpen(state, named) === null

/** Adds `difference` to the estimate. The reservation must not be settled. */
export function settleReservation(state: State, named: Reservation, difference: number): void {
  const open = findOpen(state, named)
  if (open === null) adjust(state, named, named.tokens + difference, 0)
  else close(state, open, difference, state.meta.row.format >= SETTLED_FENCE_FORMAT)
}

export const expireReservation = (state: State, open: OpenReservation): void => close(state, open, -open.tokens, false)

/**
 * After a full refund, a retry of the take is a new take. A replay would admit work for which nothing is charged. Its
 * earlier attempts stay fenced, because nobody waits for them. A settle fences the later ones too: its caller has accepted
 * a late reply, and would never settle what a retry that is still in flight reserves.
 */
function close(state: State, open: OpenReservation, difference: number, fencesLater: boolean): void {
  const isRefund = difference === -open.tokens
  if (isRefund && reservationOf(state, open.take)?.id === open.id)
    state.recentTakes.markFenced(open.take, open.take.attempt, fencesLater)
  state.reservations.remove(open.id)
  adjust(state, open, difference, open.tokens)
}

function adjust(state: State, reservation: Reservation, tokens: number, estimate: number): void {
  const { table } = state.usage
  const { quota, key, takenAtMs, plan } = reservation
  for (const counter of countersOf(state, reservation)) {
    settleUnder(state, counter, plan, { takenAtMs, tokens, estimate })
    table.touch(table.get(quota, key)!)
  }
}

/** Settles tokens whose plan is known. Call `touch` afterward. */
export function settleUnder(
  { usage, limits }: State,
  counter: Counter,
  plan: string | null,
  amounts: Pick<Settlement, 'takenAtMs' | 'tokens' | 'estimate'>,
): void {
  const counted = { plan: recordsPlans(counter.state.window) ? plan : null, plansMax: limits.usagePlansMax }
  usage.table.setTally(counter, settled(tallyOf(counter), { ...amounts, named: plan, counted }))
}

/** A newer window belongs to a quota that was created again. */
export function countersOf({ usage }: State, { quota, key, takenAtMs, id, periods }: Reservation): Counter[] {
  const row = usage.table.get(quota, key)
  const counters = PERIODS.flatMap((per) => (periods & bitOf(per) ? (usage.find(row, per, takenAtMs) ?? []) : []))
  return counters.filter(({ state }) => state.window.id < id)
}

/**
 * What expiries would return to the key's current window of this period, in order. If the key has too many reservations
 * to read, the last entry stands for all other reserved tokens, which return no earlier.
 */
export function expiringTokens(state: State, { quota, key, atMs }: UsageItem, per: Period): ExpiringTokens[] {
  const { usage, reservations, limits, time } = state
  const counter = usage.current(usage.table.get(quota, key), per, atMs)
  const tally = counter?.state.tally
  if (!tally) return []
  const expiring: ExpiringTokens[] = []
  let [reserved, reads] = [totalOf(tally, 'reserved'), 0]
  for (const open of reservations.of(quota, key)) {
    const inMs = Math.max(0, open.expiresMs - time.nowMs)
    if (++reads > limits.reservationReadsMax) return [...expiring, { inMs, tokens: reserved }]
    if (open.takenAtMs <= tally.clearedUntilMs || !countersOf(state, open).includes(counter)) continue
    expiring.push({ inMs, tokens: open.tokens })
    reserved -= open.tokens
  }
  return expiring
}
