/** The states of the concurrency limiter and their transitions. ../README.md has the diagram. */

export type LimiterState =
  /** No standing queue. The limit rises with each window. */
  | 'open'
  /** A standing queue after a calm period, perhaps from a brief slowdown. The limit leaves room for the backlog. */
  | 'catchingUp'
  /** A standing queue. The limit falls toward what completes within the target latency. */
  | 'shrinking'
  /** No standing queue, but only because of rejections. The limit backs off early, and rises only while it is used. */
  | 'overloaded'

/** What the limiter observed in the window that has just ended. */
export interface WindowSignals {
  /** Even the fastest write exceeded the target latency. */
  readonly standingQueue: boolean
  /** The member has been rejecting many requests and has no spare CPU. */
  readonly overloaded: boolean
  /** Nothing was rejected recently, and the time for catching up is not over. */
  readonly mayCatchUp: boolean
}

export function nextState(state: LimiterState, { standingQueue, overloaded, mayCatchUp }: WindowSignals): LimiterState {
  if (!standingQueue) return overloaded ? 'overloaded' : 'open'
  return mayCatchUp && state !== 'shrinking' ? 'catchingUp' : 'shrinking'
}
