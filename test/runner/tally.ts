/** What came of a run of tap: how many claims held, which files failed and why, and what runs those again. */

export interface Tally {
  readonly passed: number
  readonly failed: number
  readonly skipped: number
  /** Files that failed, each with what it said of it: its claims that did not hold, and under them why. */
  readonly failedFiles: ReadonlyMap<string, readonly string[]>
}

/** A claim is what a file says at its top level: four blanks in, below the line of the file itself. */
const POINT = /^( *)(not )?ok \d+ - (.*?)(?: # (?:time=\S+|(skip|todo).*))?(?: \{)?$/i
const CLAIM_INDENT = 4
/** What follows in a report of a failure is where it was, which its message tells well enough. */
const WHERE = /^ *(?:at|stack|source):/
const IDLE = /^ *(?:---|compare: .*)?$/
const WHY_LINES_MAX = 30

export function talliedTap(lines: readonly string[]): Tally {
  const count = { passed: 0, failed: 0, skipped: 0 }
  const broken = new Map<string, readonly string[]>()
  /** Of the claim that is being read, and of the file. */
  let why: string[] = []
  let said: string[] = []
  let reading = false
  for (const line of lines) {
    const [, indent, not, what, left] = POINT.exec(line) ?? []
    if (indent === undefined) {
      if (reading && /^ *\.\.\.$|^ *1\.\.\d/.test(line)) reading = false
      else if (WHERE.test(line)) reading = false
      else if (reading && !IDLE.test(line) && why.length < WHY_LINES_MAX) why.push(`    ${line.trim()}`)
      continue
    }
    reading = not !== undefined && indent.length > CLAIM_INDENT
    if (reading && why.length < WHY_LINES_MAX) why.push(`    ${what}`)
    if (indent.length === CLAIM_INDENT) {
      if (left !== undefined) count.skipped++
      else if (not === undefined) count.passed++
      else {
        count.failed++
        said.push(`  ${what}`, ...why)
      }
      why = []
    } else if (indent === '') {
      if (not !== undefined) {
        // Without a claim that failed, it was cut short, exited badly or left something open.
        if (said.length === 0) count.failed++
        broken.set(what!, said)
      }
      said = []
    }
  }
  return { ...count, failedFiles: broken }
}

export function joined(tallies: readonly Tally[]): Tally {
  const sum = (of: 'passed' | 'failed' | 'skipped') => tallies.reduce((total, tally) => total + tally[of], 0)
  const broken = new Map(tallies.flatMap((tally) => [...tally.failedFiles]))
  return { passed: sum('passed'), failed: sum('failed'), skipped: sum('skipped'), failedFiles: broken }
}

/** The last lines of a run. */
export function conclusion(what: string, tally: Tally, again: (file: string) => string): string[] {
  const { passed, failed, skipped, failedFiles: broken } = tally
  return [
    ...[...broken].flatMap(([file, said]) => [`failed: ${file}`, ...said, `  again: ${again(file)}`]),
    `${what}: ${passed} passed, ${failed} failed${skipped === 0 ? '' : `, ${skipped} skipped`}`,
  ]
}

const SEEDS = 1_000_000

/** Somewhere in the first million; where there is no commit, the first. */
export const seedOfCommit = (hash: string): number => 1 + (Number.parseInt(hash.slice(0, 8) || '0', 16) % SEEDS)
