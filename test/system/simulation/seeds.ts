/** Runs seeds and summarizes them: failures, replay commands and fault counts. */
import { addCounts, describeCounts, NO_ALLOWANCE_COUNTS } from '../chaos/allowance-checker.js'
import { NO_PROGRESS, type ProgressCounts } from './checkers/progress.js'
import type { EngineName } from './engines/engine.js'
import { FAULTS, type FaultKind } from './nemesis/fault-kinds.js'
import { type Outcome, type Run, type SimulationOptions, simulate } from './simulation.js'
import { simulateTakes, type TakeScenario, TakeSummary } from './takes/scenarios.js'

/** Minimum simulated duration of every run. */
export const SIMULATED_MS_MIN = 120_000
/** From this many seeds on, every fault kind must have occurred and nearly every history must have a verdict. */
export const EVERY_KIND_SEEDS = 40
/** From this many seeds on, the allowance scenario must have admitted, denied and settled takes, and turned windows. */
export const ALLOWANCE_SEEDS = 4
/** Maximum share of lease histories that may exceed the linearizability checker's step limit. */
const UNDECIDED_SHARE_MAX = 0.01
/** Below this many seeds a looser share applies, because a few hard histories may cluster by chance. */
export const WHOLE_RUN_SEEDS = 200
const UNDECIDED_SHARE_MAX_SHORT_RUN = 0.03
const PROGRESS_KEYS = Object.keys(NO_PROGRESS) as (keyof ProgressCounts)[]
const EVENTS_SHOWN = 25
const EXAMPLES_MAX = 3

export interface RunOptions extends SimulationOptions {
  /** Run each seed twice and require identical traces. */
  readonly twice: boolean
  /** Run a take scenario instead of the lease workloads. */
  readonly takes?: TakeScenario | undefined
}

/** Weighted toward three members, the most common size in production. */
export const SIZES: readonly number[] = [1, 3, 3, 3, 5]

const withFailure = <T extends Run>(run: T, what: string): T => ({
  ...run,
  violation: { step: run.steps, atMs: run.simulatedMs, what },
})

async function checkDeterminism<T extends Run>(twice: boolean, run: () => Promise<T>): Promise<T> {
  const first = await run()
  if (first.violation !== null || !twice) return first
  const { hash } = await run()
  return hash === first.hash ? first : withFailure(first, `not deterministic: trace hashes ${first.hash} and ${hash}`)
}

/** Runs a seed of the lease workloads. */
export async function runSeed(seed: number, { twice, ...options }: RunOptions): Promise<Outcome> {
  const outcome = await checkDeterminism(twice, () => simulate(seed, options))
  const isTooShort = outcome.violation === null && outcome.simulatedMs < SIMULATED_MS_MIN
  return isTooShort ? withFailure(outcome, 'the simulation was too short') : outcome
}

/** Runs a seed of any scenario. */
export function runScenario(seed: number, options: RunOptions): Promise<Run> {
  const { takes, twice } = options
  if (takes === undefined) return runSeed(seed, options)
  return checkDeterminism(twice, () => simulateTakes(seed, takes, options))
}

/** Returns a summary for the results of `runScenario` with the same options. */
export function summaryFor({ engine, takes }: RunOptions): RunSummary {
  return takes === undefined ? new Summary(engine) : new TakeSummary(takes, engine)
}

export interface RunSummary extends Pick<Summary, 'passed' | 'failed' | 'coverageGaps' | 'allGaps' | 'lines'> {
  add(run: Run): void
}

/** Returns the command that replays a seed. It includes the sizes, because they affect what the seed does. */
export function replayCommand(seed: number, sizes: readonly number[], engine: EngineName = 'raft', flags = ''): string {
  const chosen = sizes.join() === SIZES.join() ? '' : ` --sizes ${sizes.join()}`
  const scenario = `${engine === 'raft' ? '' : ` --engine ${engine}`}${flags && ` ${flags}`}`
  return `npm run sim -- --seeds 1 --from ${seed}${chosen}${scenario}`
}

/** Formats a violation and the events before it. test/system/mutants/runner.ts parses the first line. */
export function report({ engine, seed, violation, lastEvents, flags }: Run, sizes: readonly number[]): string {
  const { step, atMs, what } = violation!
  return [
    `seed ${seed} fails at step ${step}, ${atMs.toFixed(3)} ms: ${what}`,
    ...lastEvents.slice(-EVENTS_SHOWN).map((line) => `  ${line}`),
    `  replay: ${replayCommand(seed, sizes, engine, flags)}`,
  ].join('\n')
}

export class Summary {
  passed = 0
  failed = 0
  simulatedMs = 0
  operations = 0
  executed = 0
  admitted = 0
  admittedByKey = 0
  maps = 0
  sharedSeen = 0
  handovers = 0
  healthyMs = 0
  readonly progress: ProgressCounts = { ...NO_PROGRESS }
  names = 0
  undecided = 0
  /** Null outside the allowance scenario. */
  allowances: Outcome['allowances'] = null
  readonly injected: Map<FaultKind, number>
  /** For each fault kind, the seeds in which it occurred first. */
  readonly #examples = new Map<FaultKind, number[]>()

  constructor(engine: EngineName) {
    this.injected = new Map(FAULTS[engine].map((kind) => [kind, 0]))
  }

  add(outcome: Outcome): void {
    if (outcome.violation === null) this.passed++
    else this.failed++
    this.simulatedMs += outcome.simulatedMs
    this.operations += outcome.operations
    this.executed += outcome.executed
    this.admitted += outcome.admitted
    this.admittedByKey += outcome.admittedByKey
    this.maps += outcome.maps
    this.sharedSeen += outcome.sharedSeen
    this.handovers += outcome.handovers
    this.healthyMs += outcome.healthyMs
    for (const key of PROGRESS_KEYS) this.progress[key] += outcome.progress[key]
    this.names += outcome.names
    this.undecided += outcome.undecided
    if (outcome.allowances) this.allowances = addCounts(this.allowances ?? NO_ALLOWANCE_COUNTS, outcome.allowances)
    for (const [kind, count] of outcome.injected) {
      this.injected.set(kind, (this.injected.get(kind) ?? 0) + count)
      const examples = this.#examples.get(kind) ?? []
      if (count > 0 && examples.length < EXAMPLES_MAX) this.#examples.set(kind, [...examples, outcome.seed])
    }
  }

  /** Coverage gaps of the run as a whole, even if every seed passed. Short runs are exempt. */
  get coverageGaps(): readonly string[] {
    const seedsMin = this.allowances === null ? EVERY_KIND_SEEDS : ALLOWANCE_SEEDS
    return this.passed + this.failed < seedsMin ? [] : this.allGaps
  }

  /** What the run did not exercise, however short it was. */
  get allGaps(): readonly string[] {
    const seeds = this.passed + this.failed
    if (this.allowances !== null) {
      const { unknown: _, ...required } = this.allowances
      return Object.values(required).includes(0) ? [`too little was exercised: ${describeCounts(this.allowances)}`] : []
    }
    const gaps = [...this.injected].flatMap(([kind, count]) => (count === 0 ? [`never injected: ${kind}`] : []))
    const shareMax = seeds < WHOLE_RUN_SEEDS ? UNDECIDED_SHARE_MAX_SHORT_RUN : UNDECIDED_SHARE_MAX
    if (this.admittedByKey === 0) gaps.push('no per-key quota admitted anything')
    if (this.sharedSeen === 0) gaps.push('no lease had two holders at once')
    if (this.handovers === 0) gaps.push('no handover waited for work')
    for (const key of PROGRESS_KEYS) if (this.progress[key] === 0) gaps.push(`progress was never checked for ${key}`)
    if (this.maps === 0) gaps.push('no pool map was read')
    if (this.admitted === 0) gaps.push('no quota admitted anything')
    if (this.undecided <= shareMax * this.names) return gaps
    return [...gaps, `no verdict on ${this.undecided} of ${this.names} histories, more than ${100 * shareMax}%`]
  }

  lines(): string[] {
    const hours = (this.simulatedMs / 3_600_000).toFixed(1)
    const { calls, steps, busySteps, restartSteps, closes } = this.progress
    const workloads = [
      `healthy for ${Math.round((100 * this.healthyMs) / this.simulatedMs)}% of the time, with ${calls} calls, ${closes} closes that freed leases, and ${steps} steps of work (${busySteps} in busy processes, ${restartSteps} during restarts)`,
      `${this.handovers} handovers waited for running work`,
      `${this.admitted} tokens admitted by quotas, within the bound in every seed that passed`,
      `${this.admittedByKey} tokens admitted by per-key quotas, with no light key denied`,
      `${this.maps} pool maps read, with identical content for each version`,
    ]
    return [
      `${hours} simulated hours, ${this.operations} operations, ${this.executed} commands executed`,
      ...(this.allowances === null ? workloads : [describeCounts(this.allowances)]),
      `${this.names} lease histories checked for linearizability, ${this.undecided} of them without a verdict`,
      ...[...this.injected].map(
        ([kind, count]) =>
          `  ${kind.padEnd(28)}${String(count).padStart(8)}  seeds: ${this.#examples.get(kind)?.join(', ') ?? 'none'}`,
      ),
    ]
  }
}
