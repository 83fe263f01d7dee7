/** Derives a simulation's parameters from its seed: cluster size, clients, enabled faults and limits. */
import { MACHINE_LIMITS, type MachineLimits } from '@leasehold/server/machine'
import type { RaftLimits } from '@leasehold/server/raft'
import type { Dice } from './env/prng.js'
import { BETWEEN_MEMBERS, BY_THEMSELVES, FAULTS, type FaultKind } from './nemesis/fault-kinds.js'

export interface Plan {
  readonly members: number
  readonly clients: number
  /** Concurrent workload loops per client. */
  readonly livesPerClient: number
  /** Duration of the fault injection phase, in true time. */
  readonly faultyMs: number
  readonly faults: readonly FaultKind[]
  /** Mean interval between faults. */
  readonly pauseMs: number
  readonly limits: MachineLimits
  readonly replica: {
    readonly batchCommandsMax: number
    readonly checkpointRows: number
    readonly tailEntries: number
  }
  readonly raft: Partial<RaftLimits>
}

const SIMULATED_MS = 120_000

export function planOf(dice: Dice, sizes: readonly number[]): Plan {
  const members = dice.pick(sizes)
  const possible = FAULTS.filter((kind) => (members > 1 || !BETWEEN_MEMBERS.has(kind)) && !BY_THEMSELVES.has(kind))
  // Swarm testing: enable each kind in about two thirds of the runs, because one fault can mask another's bugs.
  const some = possible.filter(() => dice.chance(0.65))
  const plan: Plan = {
    members,
    clients: 4 + dice.int(5),
    // Usually one: cost grows with the request count, and two runs find more than one run that is twice as busy.
    livesPerClient: dice.pick([1, 1, 1, 1, 2, 3]),
    faultyMs: SIMULATED_MS,
    faults: some.length > 0 ? some : possible,
    pauseMs: dice.between(800, 5_000),
    limits: {
      ...MACHINE_LIMITS,
      sweepPerEntryMax: dice.pick([1, 2, 256]),
      endingsPerRow: dice.pick([2, 256]),
      renewalsPerRow: dice.pick([2, 16, 256]),
      recordsPerPrincipalMax: dice.pick([20, 100_000]),
    },
    replica: {
      batchCommandsMax: dice.pick([1, 4, 2_048]),
      checkpointRows: dice.pick([4, 64, 8_192]),
      // A member that falls behind the tail needs a snapshot.
      tailEntries: dice.pick([8, 64, 8_192]),
    },
    // With small appends, a new leader's first entry is sent separately from the older entries before it.
    raft: { appendEntriesMax: dice.pick([1, 4, 1_024]) },
  }
  // Short quota grants often expire while tokens are still held.
  return { ...plan, limits: { ...plan.limits, quotaGrantMs: dice.pick([700, 1_500, 5_000]) } }
}
