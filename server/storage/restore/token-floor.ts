/**
 * Chooses where fencing tokens resume after a restore. They must exceed every token granted from the same data,
 * including by earlier restores of the same backup, which the backup cannot record. The floor therefore comes from the
 * wall clock, scaled to grow faster than any cluster grants tokens, so a later restore starts above an earlier one.
 *
 * If the clock gives less than the highest known token, it was set back, and the floor is based on that token. The
 * restore is then above the backup, but maybe not above another restore of it. The same holds for simultaneous ones.
 */
import { LIMITS } from '@leasehold/protocol'

/** 2020-01-01. A clock that reads earlier has never been set. */
const CLOCK_VALID_FROM_MS = 1_577_836_800_000

/** `known` is the highest token in the data. A result above LIMITS.tokenMax means that tokens are exhausted. */
export function nextTokenFloor(known: number, wallMs: number): number {
  const byClock = wallMs < CLOCK_VALID_FROM_MS ? 0 : Math.floor((wallMs / 1_000) * LIMITS.restoredTokensPerSecond)
  return byClock > known ? byClock : known + LIMITS.restoredTokenGap
}
