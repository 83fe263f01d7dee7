/** Report notes and targets shared by the scenarios. */

import type { Competitor } from '../competitors/competitor.js'
import { isLeasehold } from '../competitors/leasehold.js'
import { BENCH } from '../limits.js'
import type { LoadResult } from '../load/driver.js'
import type { Target } from '../report/report.js'
import type { Bench } from '../scenario.js'

/** Notes how the load was generated. Throws if any unit failed, which would make the throughput meaningless. */
export function checkAndNoteLoads(bench: Bench, through: string, loads: readonly LoadResult[]): void {
  bench.note(
    `Load is sent through ${through} on ${BENCH.connections} connections from one process. "N in flight" is a closed loop: each operation is ` +
      'followed immediately by the next. In an open loop, latency counts from the intended start.',
  )
  for (const { failed, units, loop, load } of loads)
    if (failed > 0) throw new Error(`${failed} of ${units + failed} units failed (${loop} loop, ${load})`)
}

/** Returns true if a prerequisite is missing, and reports the skip so that it is not mistaken for a pass. */
export function skipIfUnavailable(bench: Bench, reason: string | null): boolean {
  if (reason === null) return false
  bench.progress(`SKIPPED: ${reason}`)
  bench.note(`SKIPPED, nothing was measured: ${reason}.`)
  return true
}

/** Whether the service is wanted and can run here. If it cannot, notes that it was skipped. */
export function isInstalled(bench: Bench, competitor: Competitor): boolean {
  if (bench.skipPeers && !isLeasehold(competitor.name)) return false
  const missing = competitor.unavailableReason()
  if (missing === null) return true
  bench.progress(`SKIPPED: ${missing}`)
  bench.note(`Skipped: ${missing}. scripts/install-test-tools.sh installs it.`)
  return false
}

/** Applies the target only to a single server. A cluster has its own targets, or none. */
export function singleServerTarget(bench: Bench, target: Target): { target?: Target } {
  return bench.members === 1 ? { target } : {}
}
