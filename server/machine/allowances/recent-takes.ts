/**
 * What the state machine remembers of each recent take, by its fingerprint, so that all its attempts are charged once.
 *
 * | state | entered when | a later attempt is |
 * |---|---|---|
 * | `unknown` | nothing was recorded, or the record has been dropped | executed |
 * | `charged` | an attempt is charged | replayed |
 * | `fenced` | a retry is denied or finds no charge, the take is reversed, or its reservation expires | executed, unless its number is below `attempt` |
 * | `fenced`, with `isSettled` | its reservation is settled at 0 | executed only if its number is `attempt`, which shows that the key is used again |
 * | `refunded` | the last admitted attempt is abandoned | executed |
 *
 * The stored form is that of RecentRequests, where a fingerprint's newest entry counts. A take's `check` has 30 bits,
 * so the higher ones select one of three records:
 *
 *   check           charged: (tokens, takenAtMs, negated for an estimate); fenced: (-attempt, 1 if settled); refunded: (0, 0)
 *   check + 2^30    (replays, 0)
 *   check + 2^31    (reservation ID, expiresMs)
 */
import type { ReservationRef } from '@leasehold/protocol'
import type { Fingerprint, RecentRequests } from './recent-requests.js'

export interface ChargedTake {
  readonly state: 'charged'
  readonly tokens: number
  readonly takenAtMs: number
  readonly estimate: boolean
}

export interface TakeCharge extends ChargedTake {
  readonly replays: number
  /** Set if it has a TTL. A settled reservation has no periods. */
  readonly reservation: ReservationRef | undefined
}

export type RecentTake =
  | { readonly state: 'unknown' }
  | ChargedTake
  | { readonly state: 'fenced'; readonly attempt: number; readonly isSettled: boolean }
  | { readonly state: 'refunded' }

type TakeReservation = Pick<ReservationRef, 'id' | 'expiresMs'>

const UNKNOWN: RecentTake = { state: 'unknown' }
const REFUNDED: RecentTake = { state: 'refunded' }

/** The attempt numbers of takes have 16 bits. Those of a cancel's fences start here, so they exclude all of them. */
export const CANCEL_ATTEMPT_MIN = 2 ** 16

/** Whether nobody waits for this attempt, so that it must not be charged. */
export function isSuperseded(take: RecentTake, attempt: number): boolean {
  if (take.state !== 'fenced') return false
  return attempt < take.attempt || (take.isSettled && attempt > take.attempt && attempt < CANCEL_ATTEMPT_MIN)
}

/** A `usageAdjust` that abandons this fingerprint lowers the take's replays, if it has any, and refunds nothing. */
export const replaysKeyOf = ({ id, check }: Fingerprint): Fingerprint => ({ id, check: (check % 2 ** 30) + 2 ** 30 })
const reservationKeyOf = ({ id, check }: Fingerprint): Fingerprint => ({ id, check: (check % 2 ** 30) + 2 ** 31 })

export class RecentTakes {
  /** For storing and sweeping the entries. Only this class reads and adds them. */
  readonly store: Omit<RecentRequests, 'find' | 'add'>
  readonly #entries: RecentRequests

  constructor(entries: RecentRequests) {
    this.store = this.#entries = entries
  }

  find(take: Fingerprint): RecentTake {
    const entry = this.#entries.find(take)
    if (entry === null) return UNKNOWN
    const { outcome, atMs } = entry
    if (outcome > 0) return { state: 'charged', tokens: outcome, takenAtMs: Math.abs(atMs), estimate: atMs < 0 }
    return outcome < 0 ? { state: 'fenced', attempt: -outcome, isSettled: atMs === 1 } : REFUNDED
  }

  markCharged(take: Fingerprint, tokens: number, takenAtMs: number, estimate: boolean): void {
    this.#entries.add(take, tokens, estimate ? -takenAtMs : takenAtMs)
  }

  /** The take is not charged, and no attempt below `attempt` may be. If it `isSettled`, nor may one above it. */
  markFenced(take: Fingerprint, attempt: number, isSettled = false): void {
    this.#entries.add(take, -attempt, Number(isSettled))
  }

  markRefunded(take: Fingerprint): void {
    this.#entries.add(take, 0, 0)
  }

  /** How many attempts besides one were answered with the take's charge, and have not been abandoned. */
  replaysOf(take: Fingerprint): number {
    return this.#entries.find(replaysKeyOf(take))?.outcome ?? 0
  }

  setReplays(take: Fingerprint, replays: number): void {
    this.#entries.add(replaysKeyOf(take), replays, 0)
  }

  /** The take's latest reservation with a TTL, which may have been settled or have expired since. */
  reservationOf(take: Fingerprint): TakeReservation | null {
    const entry = this.#entries.find(reservationKeyOf(take))
    return entry && { id: entry.outcome, expiresMs: entry.atMs }
  }

  setReservation(take: Fingerprint, id: number, expiresMs: number): void {
    this.#entries.add(reservationKeyOf(take), id, expiresMs)
  }
}
