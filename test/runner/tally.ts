/** Summarizes TAP output: how many tests passed, which files failed and why, and how to run those again. */
import { execFileSync } from 'node:child_process'

export interface Tally {
  readonly passed: number
  readonly failed: number
  readonly skipped: number
  /** For each failed file, its failed tests, each followed by the indented reasons. */
  readonly failedFiles: ReadonlyMap<string, readonly string[]>
}

/** A TAP test point. A file's top-level tests are indented by four spaces, under the file's own point. */
const POINT = /^( *)(not )?ok \d+ - (.*?)(?: # (?:time=\S+|(skip|todo).*))?(?: \{)?$/i
const TEST_INDENT = 4
/** Starts the location part of a failure report, which the summary omits. */
const WHERE = /^ *(?:at|stack|source):/
const IDLE = /^ *(?:---|compare: .*)?$/
const WHY_LINES_MAX = 30

export function parseTap(lines: readonly string[]): Tally {
  const count = { passed: 0, failed: 0, skipped: 0 }
  const failedFiles = new Map<string, readonly string[]>()
  // `why` belongs to the test that is being read, `failures` to its file.
  let why: string[] = []
  let failures: string[] = []
  let reading = false
  for (const line of lines) {
    const [, indent, not, what, left] = POINT.exec(line) ?? []
    if (indent === undefined) {
      if (reading && /^ *\.\.\.$|^ *1\.\.\d/.test(line)) reading = false
      else if (WHERE.test(line)) reading = false
      else if (reading && !IDLE.test(line) && why.length < WHY_LINES_MAX) why.push(`    ${line.trim()}`)
      continue
    }
    reading = not !== undefined && indent.length > TEST_INDENT
    if (reading && why.length < WHY_LINES_MAX) why.push(`    ${what}`)
    if (indent.length === TEST_INDENT) {
      if (left !== undefined) count.skipped++
      else if (not === undefined) count.passed++
      else {
        count.failed++
        failures.push(`  ${what}`, ...why)
      }
      why = []
    } else if (indent === '') {
      if (not !== undefined) {
        // If no test failed, the file was cut short, exited with an error or leaked a handle.
        if (failures.length === 0) count.failed++
        failedFiles.set(what!, failures)
      }
      failures = []
    }
  }
  return { ...count, failedFiles: failedFiles }
}

export function sumTallies(tallies: readonly Tally[]): Tally {
  const sum = (of: 'passed' | 'failed' | 'skipped') => tallies.reduce((total, tally) => total + tally[of], 0)
  const failedFiles = new Map(tallies.flatMap((tally) => [...tally.failedFiles]))
  return { passed: sum('passed'), failed: sum('failed'), skipped: sum('skipped'), failedFiles: failedFiles }
}

/** Returns the lines that end a run's output. */
export function formatSummary(what: string, tally: Tally, again: (file: string) => string): string[] {
  const { passed, failed, skipped, failedFiles } = tally
  return [
    ...[...failedFiles].flatMap(([file, failures]) => [`failed: ${file}`, ...failures, `  again: ${again(file)}`]),
    `${what}: ${passed} passed, ${failed} failed${skipped === 0 ? '' : `, ${skipped} skipped`}`,
  ]
}

const SEEDS = 1_000_000

/** Maps a commit hash to a seed from 1 to a million. An empty hash gives 1. */
export const seedOfCommit = (hash: string): number => 1 + (Number.parseInt(hash.slice(0, 8) || '0', 16) % SEEDS)

/** The seed of randomized runs: `TEST_SEED` if it is set, or else that of the commit that is checked out. */
export function commitSeed(): number {
  if (process.env.TEST_SEED !== undefined) return Number(process.env.TEST_SEED)
  try {
    const hash = execFileSync('git', ['rev-parse', 'HEAD'], { encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] })
    return seedOfCommit(hash)
  } catch {
    return seedOfCommit('')
  }
}
