/** One operation on one key, from its call to its completion. */

export interface Operation<Action> {
  readonly process: number | string
  readonly action: Action
  /** The line number of the call. */
  readonly calledAt: number
  /** The line number of the completion, or Infinity if the outcome is unknown. */
  readonly endedAt: number
  /** The time of the call, or -Infinity if the history has no times. */
  readonly calledMs: number
  /** The time of the completion, or Infinity if the history has no times or the outcome is unknown. */
  readonly endedMs: number
}
