/** Restarts the members of a healthy cluster gracefully, each once the previous one is ready again. */
import type { ClusterHealth } from '../checkers/health.js'
import type { Invariants } from '../checkers/invariant.js'
import type { Member } from '../env/member.js'
import type { Prng } from '../env/prng.js'
import type { Scheduler } from '../env/scheduler.js'
import type { FaultKind } from './fault-kinds.js'

const POLL_MS = 50
const PAUSE_MS_MAX = 3_000
/** Deadline for a member to stop, stay down, start and become ready. */
const RESTART_MS_MAX = 15_000

export interface RollingRestartDeps {
  readonly scheduler: Scheduler
  readonly invariants: Invariants
  readonly members: readonly Member[]
  readonly health: ClusterHealth
  count(kind: FaultKind): void
  /** Called for as long as a member is stopping, because a leader transfers its leadership then. */
  onDisruption(): void
}

/** Restarts each member once, if the cluster is healthy when its turn comes. Starts no restart after `untilMs`. */
export async function rollingRestart(sim: RollingRestartDeps, untilMs: number, rng: Prng): Promise<void> {
  const { scheduler, members, health } = sim
  const first = rng.int(members.length)
  for (let turn = 0; turn < members.length; turn++) {
    await scheduler.sleep(rng.between(0, PAUSE_MS_MAX))
    if (scheduler.nowMs >= untilMs || !health.isHealthy) return
    await restart(sim, members[(first + turn) % members.length]!)
  }
}

async function restart(sim: RollingRestartDeps, member: Member): Promise<void> {
  const { scheduler, invariants, health } = sim
  const { process } = member
  const untilMs = scheduler.nowMs + RESTART_MS_MAX
  sim.count('graceful restart')
  health.restarting = member
  member.stop().catch((error: Error) => invariants.fail(`${member.name} fails to stop: ${error.stack}`))
  while (!member.host?.replica.ready && scheduler.nowMs < untilMs) {
    if (member.process === process) sim.onDisruption()
    await scheduler.sleep(POLL_MS)
  }
  invariants.check(
    scheduler.nowMs < untilMs || !health.isHealthySince(untilMs - RESTART_MS_MAX),
    `not within ${RESTART_MS_MAX} ms: ${member.name} restarts gracefully`,
  )
  health.restarting = null
}
