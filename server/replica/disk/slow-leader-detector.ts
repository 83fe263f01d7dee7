/**
 * Detects that only the leader's disk is slowing the cluster down. A leader starts its next batch when it has written
 * the previous one, so its disk sets the rate however fast the others are. As a follower it would delay no commit.
 *
 * Neither a single long sync nor slow disks on all members may trigger it.
 */
import { LOG_LIMITS } from '../../log/index.js'
import { REPLICA_LIMITS } from '../limits.js'

/** Half-life of the accumulated waiting time. */
const HALF_LIFE_MS = 1_000

export class SlowLeaderDetector {
  #tickedMs: number
  #waitedMs = 0

  constructor(nowMs: number) {
    this.#tickedMs = nowMs
  }

  /**
   * Returns true if leadership should be transferred. `syncingMs` is the duration of the current sync so far.
   * `isCommitted` returns whether everything in that sync is already committed by the other members.
   */
  tick(nowMs: number, syncingMs: number, isCommitted: () => boolean): boolean {
    const elapsedMs = nowMs - this.#tickedMs
    this.#tickedMs = nowMs
    const gainMs = Math.min(elapsedMs, LOG_LIMITS.tickElapsedMsMax)
    this.#waitedMs *= 0.5 ** (elapsedMs / HALF_LIFE_MS)
    if (syncingMs >= REPLICA_LIMITS.slowSyncMs && isCommitted()) this.#waitedMs += gainMs
    return this.#waitedMs >= REPLICA_LIMITS.slowDiskMs
  }
}
