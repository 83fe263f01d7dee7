/**
 * Notices that the cluster waits for the leader's disk alone. A leader begins its next batch when it has written the last one, so everybody goes at the pace of
 * its disk, however fast the others are. As a follower the same member is in nobody's way.
 *
 * It must not take a single long sync for a slow disk, nor slow disks everywhere for one of its own.
 */
import { LOG_LIMITS } from '../../log/index.js'
import { REPLICA_LIMITS } from '../limits.js'

/** What was waited for so long ago counts half. */
const HALF_LIFE_MS = 1_000

export class SlowLeaderDetector {
  #seenMs: number
  #waitedMs = 0

  constructor(nowMs: number) {
    this.#seenMs = nowMs
  }

  /**
   * `syncingMs`: for how long the sync under way has lasted. `alone`: all that it writes down is committed already. True where leadership had better
   * be elsewhere.
   */
  tick(nowMs: number, syncingMs: number, alone: () => boolean): boolean {
    const passedMs = nowMs - this.#seenMs
    this.#seenMs = nowMs
    const gainMs = Math.min(passedMs, LOG_LIMITS.gainMsMax)
    this.#waitedMs *= 0.5 ** (passedMs / HALF_LIFE_MS)
    if (syncingMs >= REPLICA_LIMITS.slowSyncMs && alone()) this.#waitedMs += gainMs
    return this.#waitedMs >= REPLICA_LIMITS.slowDiskMs
  }
}
