/**
 * Where fencing tokens go on in a cluster that begins with what another one left: above all that were granted out of the same data, also by
 * clusters that began with it earlier. One backup may be restored twice, and nothing in it tells: the time of day does. As a number of tokens
 * it grows faster than any cluster grants them, so whoever begins later begins above all that an earlier one has come to.
 *
 * Where the clock says less than is known, it was set back, and only what is known counts: a restore is still above the backup then,
 * and perhaps not above another restore of it. The same holds for two at the same moment.
 */
import { LIMITS } from '@leasehold/protocol'

/** A clock that stands before 2020 was never set. */
const SET_MS = 1_577_836_800_000

/** `known`: the highest token that may have been granted, as far as the data tells. May be above LIMITS.tokenMax: they are used up then. */
export function nextTokenFloor(known: number, wallMs: number): number {
  const byClock = wallMs < SET_MS ? 0 : Math.floor((wallMs / 1_000) * LIMITS.restoredTokensPerSecond)
  return byClock > known ? byClock : known + LIMITS.restoredTokenGap
}
