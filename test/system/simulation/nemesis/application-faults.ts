/** The faults of an application's own process. They occur throughout a run, whether or not the cluster is healthy. */
import { harmlessStepMs } from '../checkers/progress.js'
import type { Prng } from '../env/prng.js'
import type { Application } from '../workload/application.js'
import type { ApplicationProcess, ProcessDeps } from '../workload/application-process.js'
import type { FaultKind } from './fault-kinds.js'

/** Repeated by weight. */
const KINDS = [
  'event loop busy',
  'event loop busy',
  'event loop busy',
  'event loop busy',
  'event loop stalled',
  'application shut down',
  'application shut down',
  'application killed',
] as const satisfies readonly FaultKind[]
const INTERVAL_MS_MAX = 12_000
const STALL_MS_MAX = 12_000
/** The event loop runs for this long between two steps: too briefly for any round trip. */
const GAP_MS = 0.01

export async function injectApplicationFaults(sim: ProcessDeps, application: Application, rng: Prng): Promise<void> {
  const { scheduler } = sim
  for (;;) {
    await scheduler.sleep(rng.between(0, INTERVAL_MS_MAX))
    const { process, ttlMs } = application
    if (sim.finishing) return
    if (process === null) continue
    const kind = rng.pick(KINDS)
    process.note(kind)
    sim.count(kind)
    if (kind === 'application killed') process.exit()
    else if (kind === 'event loop stalled')
      await block(process, rng.between(harmlessStepMs(ttlMs), Math.min(2 * ttlMs, STALL_MS_MAX)))
    else if (kind === 'event loop busy') await keepBusy(process, rng)
    else {
      process.shutDown().catch((error: Error) => sim.invariants.fail(`${process.name} threw: ${error.stack}`))
      if (rng.chance(0.2)) await keepBusy(process, rng)
    }
  }
}

function block(process: ApplicationProcess, ms: number): Promise<void> {
  process.block(ms)
  return process.sim.scheduler.sleep(ms + GAP_MS)
}

/** Blocks the event loop for up to three TTLs. Often all steps have the full length. */
async function keepBusy(process: ApplicationProcess, rng: Prng): Promise<void> {
  const { sim, ttlMs } = process
  const untilMs = sim.scheduler.nowMs + rng.between(0, 3 * ttlMs)
  // The longer steps excuse a lack of progress, but must still be safe.
  const stepMsMax = rng.chance(0.75) ? harmlessStepMs(ttlMs) : ttlMs / 10
  const stepMsMin = rng.pick([0, stepMsMax])
  while (sim.scheduler.nowMs < untilMs && !sim.finishing) await block(process, rng.between(stepMsMin, stepMsMax))
}
