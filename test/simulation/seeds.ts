/** Runs seeds and summarizes them: failures, replay commands and fault counts. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { FAULTS, type FaultKind } from './nemesis/fault-kinds.js'
import { OPERATIONS_MIN, type Outcome, play } from './simulation.js'

/** Minimum simulated duration of every run. */
export const SIMULATED_MS_MIN = 120_000
/** From this many seeds on, every fault kind must have occurred and nearly every history must have a verdict. */
export const EVERY_KIND_SEEDS = 40
/** Maximum share of lease histories that may exceed the linearizability checker's step limit. */
const UNTOLD_SHARE_MAX = 0.01
/** Below this many seeds a looser share applies, because a few hard histories may cluster by chance. */
export const WHOLE_RUN_SEEDS = 200
const UNTOLD_SHARE_MAX_OF_FEW = 0.03
const EVENTS_SHOWN = 25

export interface PlayOptions {
  /** Cluster sizes to choose from. */
  readonly sizes: readonly number[]
  /** Run each seed twice and require identical traces. */
  readonly twice: boolean
  /** Include the client history in the outcome. */
  readonly history?: boolean
}

/** Weighted toward three members, the most common size in production. */
export const SIZES: readonly number[] = [1, 3, 3, 3, 5]

export async function playSeed(seed: number, { sizes, twice, history = false }: PlayOptions): Promise<Outcome> {
  const outcome = await play(seed, { sizes, history })
  const broken = (what: string): Outcome => ({
    ...outcome,
    breach: { step: outcome.steps, atMs: outcome.simulatedMs, what },
  })
  if (outcome.breach !== null) return outcome
  if (twice) {
    const again = await play(seed, { sizes })
    if (again.hash !== outcome.hash) return broken(`not deterministic: trace hashes ${outcome.hash} and ${again.hash}`)
  }
  if (outcome.simulatedMs < SIMULATED_MS_MIN) return broken('the simulation was too short')
  if (outcome.operations < OPERATIONS_MIN) return broken(`only ${outcome.operations} operations were started`)
  return outcome
}

/** Reads the regression seeds from seeds.txt. */
export function failedSeeds(root: string): number[] {
  const text = readFileSync(join(root, 'test', 'simulation', 'seeds.txt'), 'utf8')
  return text.split('\n').flatMap((line) => (/^\d/.test(line) ? [Number.parseInt(line, 10)] : []))
}

/** Returns the command that replays a seed. It includes the sizes, because they affect what the seed does. */
export function replayOf(seed: number, sizes: readonly number[]): string {
  const chosen = sizes.join() === SIZES.join() ? '' : ` --sizes ${sizes.join()}`
  return `npm run sim -- --seeds 1 --from ${seed}${chosen}`
}

/** Formats a violation and the events before it. test/mutants/runner.ts parses the first line. */
export function report({ seed, breach, lastEvents }: Outcome, sizes: readonly number[]): string {
  const { step, atMs, what } = breach!
  return [
    `seed ${seed} fails at step ${step}, ${atMs.toFixed(3)} ms: ${what}`,
    ...lastEvents.slice(-EVENTS_SHOWN).map((line) => `  ${line}`),
    `  replay: ${replayOf(seed, sizes)}`,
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
  names = 0
  untold = 0
  readonly injected = new Map<FaultKind, number>(FAULTS.map((kind) => [kind, 0]))

  add(outcome: Outcome): void {
    if (outcome.breach === null) this.passed++
    else this.failed++
    this.simulatedMs += outcome.simulatedMs
    this.operations += outcome.operations
    this.executed += outcome.executed
    this.admitted += outcome.admitted
    this.admittedByKey += outcome.admittedByKey
    this.maps += outcome.maps
    this.names += outcome.names
    this.untold += outcome.untold
    for (const [kind, count] of outcome.injected) this.injected.set(kind, (this.injected.get(kind) ?? 0) + count)
  }

  /** Coverage gaps of the run as a whole, even if every seed passed. Short runs are exempt. */
  get shortfalls(): readonly string[] {
    const worlds = this.passed + this.failed
    if (worlds < EVERY_KIND_SEEDS) return []
    const never = [...this.injected].flatMap(([kind, count]) => (count === 0 ? [`never injected: ${kind}`] : []))
    const shareMax = worlds < WHOLE_RUN_SEEDS ? UNTOLD_SHARE_MAX_OF_FEW : UNTOLD_SHARE_MAX
    if (this.admittedByKey === 0) never.push('no per-key quota admitted anything')
    if (this.maps === 0) never.push('no pool map was read')
    if (this.admitted === 0) never.push('no quota admitted anything')
    if (this.untold <= shareMax * this.names) return never
    return [...never, `no verdict on ${this.untold} of ${this.names} histories, more than ${100 * shareMax}%`]
  }

  lines(): string[] {
    const hours = (this.simulatedMs / 3_600_000).toFixed(1)
    return [
      `${hours} simulated hours, ${this.operations} operations, ${this.executed} commands executed`,
      `${this.admitted} tokens admitted by quotas, within the bound in every seed that passed`,
      `${this.admittedByKey} tokens admitted by per-key quotas, with no light key denied`,
      `${this.maps} pool maps read, with identical content for each version`,
      `${this.names} lease histories checked for linearizability, ${this.untold} of them without a verdict`,
      ...[...this.injected].map(([kind, count]) => `  ${kind.padEnd(26)}${String(count).padStart(8)}`),
    ]
  }
}
