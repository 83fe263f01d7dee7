/** Decides what the cluster records about a command that has exited. */
import { type ExitStatus, signalExitCode } from './start-command.js'

export type Outcome = { readonly result: 'succeeded' | 'none' } | { readonly result: 'failed'; readonly error: string }

/** The errors of runs that did not end by the command's own exit. */
export const RUN_ERRORS = { lost: 'lease lost', killed: 'run killed' } as const

/** Many programs continue after the other terminating signals: HUP reloads a daemon, and QUIT dumps a JVM's threads. */
export const STOP_SIGNALS: ReadonlySet<NodeJS.Signals> = new Set(['SIGINT', 'SIGTERM'])

/** Returns the signal that stopped the command, of the terminating ones that `run` has received, or null. */
export function findStopSignal({ code }: ExitStatus, received: Iterable<NodeJS.Signals>): NodeJS.Signals | null {
  return [...received].find((signal) => STOP_SIGNALS.has(signal) || code === signalExitCode(signal)) ?? null
}

/** Stopping a daemon is routine. A scheduled job that was stopped has not done its work, whatever its exit code. */
export function outcomeOf(
  { code, signal }: ExitStatus,
  stoppedBy: NodeJS.Signals | null,
  isScheduled: boolean,
): Outcome {
  if (stoppedBy !== null && !isScheduled) return { result: 'none' }
  if (code !== 0) return { result: 'failed', error: signal === null ? `exit ${code}` : `signal ${signal}` }
  return stoppedBy === null ? { result: 'succeeded' } : { result: 'failed', error: `interrupted by ${stoppedBy}` }
}
