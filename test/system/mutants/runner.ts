/** Runs one mutant in a workspace: applies it, builds, runs its tests, and always reverts it. */
import { compiled } from '../../support/runner/files.js'
import type { Mutant } from './mutant.js'
import type { MutatedFile, Places } from './place.js'

/** A copy of the repository that may be modified. */
export interface Workspace {
  /** The unmodified sources. */
  readonly places: Places
  write(file: string, text: string): void
  /** Resolves with null on success, or with the compiler's output. */
  build(): Promise<string | null>
  /** Runs one compiled test file. */
  test(file: string, timeLimitMs: number): Promise<TestResult>
}

export interface TestResult {
  readonly outcome: 'passed' | 'failed' | 'timed out'
  /** The test's output, possibly truncated. */
  readonly output: string
}

export type Verdict = 'caught' | 'survived' | 'broken'

export interface MutantResult {
  readonly mutant: Mutant
  readonly verdict: Verdict
  /** Which test caught the mutant, or why it could not be run. */
  readonly detail: string
  /** The test that failed. */
  readonly catcher?: string
}

/** Timeout of one test: three times the CPU time of the slowest, because mutants run in parallel. */
const TIME_LIMIT_MS = 120_000
/** Matches a simulation's failure line; see test/system/simulation/seeds.ts. */
const SEED = /seed \d+ fails at step \d+, [\d.]+ ms: (?:(?! {2}).){0,100}/

/** Checks that the unmodified source builds and passes the mutants' tests. Returns the problem, or null. */
export async function checkBaseline(workspace: Workspace, mutants: readonly Mutant[]): Promise<string | null> {
  const built = await workspace.build()
  if (built !== null) return `the source does not build without a mutant:\n${built}`
  const tests = new Map<string, number>()
  for (const mutant of mutants) {
    for (const test of mutant.tests) tests.set(test, Math.max(tests.get(test) ?? 0, mutant.timeoutMs ?? TIME_LIMIT_MS))
  }
  for (const [test, timeLimitMs] of tests) {
    const { outcome } = await workspace.test(compiled(test), timeLimitMs)
    if (outcome !== 'passed') return `${test} ${outcome} without a mutant`
  }
  return null
}

export async function runMutant(workspace: Workspace, mutant: Mutant): Promise<MutantResult> {
  let planted: MutatedFile | null = null
  try {
    planted = workspace.places.plant(mutant)
    workspace.write(planted.file, planted.text)
    const built = await workspace.build()
    if (built !== null) return { mutant, verdict: 'broken', detail: `does not compile: ${built.trim().split('\n')[0]}` }
    for (const test of mutant.tests) {
      const { outcome, output } = await workspace.test(compiled(test), mutant.timeoutMs ?? TIME_LIMIT_MS)
      if (outcome === 'passed') continue
      const seed = SEED.exec(output)?.[0]
      return {
        mutant,
        verdict: 'caught',
        catcher: test,
        detail: `${test} ${outcome}${seed === undefined ? '' : `: ${seed}`}`,
      }
    }
    return { mutant, verdict: 'survived', detail: `${mutant.tests.join(', ') || 'no test'} passed` }
  } catch (error) {
    return { mutant, verdict: 'broken', detail: String(error) }
  } finally {
    if (planted !== null) workspace.write(planted.file, planted.original)
  }
}
