/**
 * `--election-timeout`, and the limits that follow from it. Members may differ, as in a rolling change, so what one
 * member relies on another to do is fixed: heartbeats and pings are frequent enough for the shortest timeout. Nothing in
 * the replicated state may depend on it.
 */

import { LOG_LIMITS } from './limits.js'
import { RAFT_LIMITS, type RaftLimits } from './raft/core/index.js'

export const ELECTION_TIMEOUT_MS = { min: 150, default: LOG_LIMITS.electionMsMin, max: 2_000 } as const

/**
 * The factor for timeouts that must outlast an election, or a round trip between members. They never shrink: a short
 * election timeout makes no disk or handshake faster.
 */
export function timeoutScaleOf(electionTimeoutMs: number = ELECTION_TIMEOUT_MS.default): number {
  return Math.max(1, electionTimeoutMs / ELECTION_TIMEOUT_MS.default)
}

/** Raft's timeouts, rounded up to whole ticks. */
export function electionTicks(
  electionTimeoutMs: number = ELECTION_TIMEOUT_MS.default,
): Pick<RaftLimits, 'electionTicksMin' | 'electionTicksMax' | 'fastElectionTicksMax'> {
  const ticks = Math.ceil(electionTimeoutMs / LOG_LIMITS.tickMs)
  return {
    electionTicksMin: ticks,
    electionTicksMax: 2 * ticks,
    fastElectionTicksMax: Math.round(RAFT_LIMITS.fastElectionTicksMax * timeoutScaleOf(electionTimeoutMs)),
  }
}
