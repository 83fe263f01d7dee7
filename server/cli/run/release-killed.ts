/** The watchdog's release after `leasehold run` was killed. The watchdog of an earlier version may import it. */
import { RUN_ERRORS } from './outcome.js'
import { reportInBackground, sendReport } from './report.js'
import { monotonicMs, type WatchdogState } from './watchdog.js'

/**
 * Reports the run as failed, and keeps the lease held for `keepMs` if that is positive. Returns false if the member is
 * too old for the request.
 */
export async function releaseKilled(state: WatchdogState, keepMs: number): Promise<boolean> {
  const { name, token, url, env, report: { clusterId, forMs = 0 } = {} } = state
  const outcome = { runs: 1, failures: 1, error: RUN_ERRORS.killed }
  const report = { name, token, url, env, clusterId, outcome, keepUntilMs: monotonicMs() + keepMs }
  const result = await sendReport(report)
  if (result === 'unavailable') await reportInBackground(report, forMs)
  return result !== 'unsupported'
}
