/** Runs one mutant in a workspace: applies it, builds, runs its tests, and always reverts it. */
import { compiled, type Fault } from './mutant.js'
import type { Places, Planted } from './place.js'

/** A copy of the repository that may be modified. */
export interface Workshop {
  /** The unmodified sources. */
  readonly places: Places
  write(file: string, text: string): void
  /** Resolves with null on success, or with the compiler's output. */
  build(): Promise<string | null>
  /** Runs one compiled test file. */
  test(file: string, timeLimitMs: number): Promise<Tested>
}

export interface Tested {
  readonly outcome: 'passed' | 'failed' | 'timed out'
  /** The test's output, possibly truncated. */
  readonly output: string
}

export type Verdict = 'caught' | 'survived' | 'broken'

export interface Judged {
  readonly fault: Fault
  readonly verdict: Verdict
  /** Which test caught the mutant, or why it could not be run. */
  readonly detail: string
}

/** Timeout of one test: three times the CPU time of the slowest, because mutants run in parallel. */
const TIME_LIMIT_MS = 120_000
/** Matches a simulation's failure line; see test/simulation/seeds.ts. */
const SEED = /seed \d+ fails at step \d+, [\d.]+ ms: (?:(?! {2}).){0,100}/

/** Checks that the unmodified source builds and passes the mutants' tests. Returns the problem, or null. */
export async function checkSound(workshop: Workshop, faults: readonly Fault[]): Promise<string | null> {
  const built = await workshop.build()
  if (built !== null) return `the source does not build without a mutant:\n${built}`
  const tests = new Map<string, number>()
  for (const fault of faults) {
    for (const test of fault.tests) tests.set(test, Math.max(tests.get(test) ?? 0, fault.timeLimitMs ?? TIME_LIMIT_MS))
  }
  for (const [test, timeLimitMs] of tests) {
    const { outcome } = await workshop.test(compiled(test), timeLimitMs)
    if (outcome !== 'passed') return `${test} ${outcome} without a mutant`
  }
  return null
}

export async function judge(workshop: Workshop, fault: Fault): Promise<Judged> {
  let planted: Planted | null = null
  try {
    planted = workshop.places.plant(fault)
    workshop.write(planted.file, planted.text)
    const built = await workshop.build()
    if (built !== null) return { fault, verdict: 'broken', detail: `does not compile: ${built.trim().split('\n')[0]}` }
    for (const test of fault.tests) {
      const { outcome, output } = await workshop.test(compiled(test), fault.timeLimitMs ?? TIME_LIMIT_MS)
      if (outcome === 'passed') continue
      const seed = SEED.exec(output)?.[0]
      return { fault, verdict: 'caught', detail: `${test} ${outcome}${seed === undefined ? '' : `: ${seed}`}` }
    }
    return { fault, verdict: 'survived', detail: `${fault.tests.join(', ') || 'no test'} passed` }
  } catch (error) {
    return { fault, verdict: 'broken', detail: String(error) }
  } finally {
    if (planted !== null) workshop.write(planted.file, planted.sound)
  }
}
