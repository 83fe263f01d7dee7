/**
 * For how long a grant may be used: the rules of time at the client, pure. They decide from readings of three clocks
 * that others take. Never lengthens a grant: where the clocks disagree, more time has passed.
 *
 * The monotonic clock stands still while a machine sleeps, and all clocks do while a virtual one is paused, until somebody sets
 * the wall clock forward again. So a span is the larger of the monotonic and the wall clock's advance, whoever moved that one.
 * What a wall clock hides because it was set back, the uptime tells (on Linux it counts sleep; it is slow to read, and coarse).
 */

import { LIMITS, ProtocolError } from '@leasehold/protocol/core'

/** How far the wall clock may part from the monotonic one, within one account, before all clocks are read anew. */
export const DIVERGENCE_MS = 50
/** Taken off every validity: rounding at both sides. */
export const ROUNDING_MS = 2
/** An account is renewed on use when it is older, so that slow corrections of the wall clock do not add up. */
export const CALIBRATION_MS = 60_000
/** How far the rates of the clocks of one machine may differ (corrections of the wall clock included). */
const RATE_SLACK = 0.001
/** Of a gap that no clock can tell the length of: longer than any grant lasts. */
const UNKNOWN_MS = 2 * LIMITS.ttlMsMax

/** All in milliseconds. */
export interface ClockReading {
  readonly monotonicMs: number
  readonly wallMs: number
  /** Since the machine started, sleep included; NaN where it cannot be had. */
  readonly uptimeMs: number
}

/** A moment, as grants remember it. `steadyMs` is the wall clock as if nobody had ever set it back. */
export interface Mark {
  readonly monotonicMs: number
  readonly steadyMs: number
}

/** The last reading of all three clocks, and what it was found to mean. */
export interface Calibration extends ClockReading {
  /** Added to the wall clock gives the steady one. Only grows. */
  readonly shiftMs: number
  /** Since the reading before, so much more time has passed than a clock counts that runs on: a sleep, a pause, a clock set forward. 0: none. */
  readonly jumpMs: number
}

export function firstCalibration(reading: ClockReading): Calibration {
  return { ...reading, shiftMs: 0, jumpMs: 0 }
}

/** Milliseconds for which a grant may be used, counted from before the answered attempt was sent. */
export function validityMs(remainingMs: number, drift: number): number {
  return Math.floor(remainingMs * (1 - drift)) - ROUNDING_MS
}

/** The drift to use: raised where asked for, never below what the assumptions on clocks demand. Throws ProtocolError. */
export function checkDrift(drift: number): number {
  if (!(drift >= LIMITS.driftMin && drift < 0.5))
    throw new ProtocolError('INVALID_ARGUMENT', `drift must be at least ${LIMITS.driftMin} and below 0.5`)
  return drift
}

/** The uptime ticks in whole seconds on some systems, in hundredths on others: one reading of hundredths tells. */
function uptimeResolutionMs(before: number, now: number): number {
  return before % 1_000 === 0 && now % 1_000 === 0 ? 1_000 : 10
}

/** Most that the machine has slept between two readings, as its uptime has it: 0 within what that can tell, NaN where it makes no sense. */
function sleptMs(before: ClockReading, now: ClockReading, awakeMs: number): number {
  const asleepMs = now.uptimeMs - before.uptimeMs - awakeMs
  const slackMs = uptimeResolutionMs(before.uptimeMs, now.uptimeMs) + 10 + awakeMs * RATE_SLACK
  if (!(asleepMs >= -slackMs)) return Number.NaN
  return asleepMs > slackMs ? asleepMs + slackMs : 0
}

/** What the wall clock hides of the time between two readings, because it was set back. */
function hiddenMs(before: ClockReading, now: ClockReading, awakeMs: number): number {
  const wallElapsedMs = now.wallMs - before.wallMs
  if (!(awakeMs >= 0) || !Number.isFinite(wallElapsedMs)) return UNKNOWN_MS
  const elapsedMs = awakeMs + sleptMs(before, now, awakeMs)
  if (Number.isNaN(elapsedMs)) return wallElapsedMs >= awakeMs - DIVERGENCE_MS ? 0 : UNKNOWN_MS
  // A mark within the bound may have been ahead by as much as the bound: that is added, so that none ever gains.
  return elapsedMs - wallElapsedMs > DIVERGENCE_MS ? elapsedMs - wallElapsedMs + DIVERGENCE_MS : 0
}

/** A new account from the last one and a reading of all three clocks. */
export function recalibrate(last: Calibration, now: ClockReading): Calibration {
  const awakeMs = now.monotonicMs - last.monotonicMs
  const shiftMs = last.shiftMs + hiddenMs(last, now, awakeMs)
  const aheadMs = now.wallMs + shiftMs - (last.wallMs + last.shiftMs) - awakeMs
  const jumped = aheadMs > 2 * DIVERGENCE_MS + Math.max(0, awakeMs) * RATE_SLACK
  return { ...now, shiftMs, jumpMs: jumped ? aheadMs : 0 }
}

/** Whether the two quick clocks have parted since the account, so that settle() must be asked. */
export function hasDiverged(calibration: Calibration, monotonicMs: number, wallMs: number): boolean {
  const gapMs = wallMs - calibration.wallMs - (monotonicMs - calibration.monotonicMs)
  return !(gapMs <= DIVERGENCE_MS && gapMs >= -DIVERGENCE_MS)
}
