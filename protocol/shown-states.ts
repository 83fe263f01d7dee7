/** States that the CLI and the console show, and derive from a response, because released readers know no further values. */

/** `kept` is a grant that only keeps the lease held after a run. No client has it, and no acquire can have its TTL. */
export const shownStateOf = <State extends string>(holder: { state: State; ttlMs: number }): State | 'kept' =>
  holder.state === 'held' && holder.ttlMs === 0 ? 'kept' : holder.state

/** Whether an attempt of the job's window has failed, and the next one is running or due. */
export const isRetrying = ({ window }: { window: { state: string; attempts: number } | null }): boolean =>
  window?.state === 'running' ? window.attempts > 1 : window?.state === 'retrying' && window.attempts > 0

/** Whether only its terms show why a leader is failing. `failures` counts rounds, and any successful round resets it. */
export const isFailingByTerms = (job: { kind: string; failing: boolean; failures: number }): boolean =>
  job.kind === 'leader' && job.failing && job.failures < 2
