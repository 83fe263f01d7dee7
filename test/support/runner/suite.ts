/** Runs test files, prints a line for each process, and ends with the skips, the failures and the totals. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { describeTotalTime, reportedCpuSeconds } from './cpu.js'
import { type Job, plan, schedule } from './plan.js'
import { runJob } from './process.js'
import { formatCounts, formatProblems, type Tally, tallyOutput } from './tally.js'

export interface SuiteOptions {
  /** Added to the environment of the tests. */
  readonly env: NodeJS.ProcessEnv
  /** Fails a test that is skipped for lack of a program. */
  readonly requirePrograms: boolean
  /** The wall clock time after which no more files start. */
  readonly untilMs?: number
}

const LOGS = '.tap/logs'
const PROGRESS_MS = 60_000
/** Reasons to skip that no installation removes, and that `requirePrograms` therefore accepts. */
const MACHINE_LIMIT =
  /\b(?:root|Linux|Node \d+|loopback address|namespaces?(?! need iproute2)|cannot (?:add|set|trace|be mounted))\b|\/proc/

const formatSeconds = (seconds: number): string => `${seconds.toFixed(1)} s`.padStart(8)
export const hasFailed = ({ failures }: Tally): boolean => failures.length > 0

async function runAndPrint(
  job: Job,
  { env, requirePrograms }: SuiteOptions,
  nodeFlags: readonly string[],
): Promise<Tally[]> {
  const startMs = performance.now()
  const output = await runJob(job, env, nodeFlags)
  const log = `${LOGS}/${job.name.replaceAll('/', '-')}.log`
  writeFileSync(log, output.stdout + output.stderr)
  const tallies = tallyOutput(job.files, output)
  for (const { skips, failures } of requirePrograms ? tallies : [])
    for (const { test, reason } of skips)
      if (!MACHINE_LIMIT.test(reason)) failures.push([`${test}: skipped: ${reason}`])
  const name = job.files.length === 1 ? job.files[0] : job.name
  const elapsed = formatSeconds((performance.now() - startMs) / 1_000)
  const line = `${elapsed}, CPU${formatSeconds(reportedCpuSeconds(output.stdout))}  ${name}: ${formatCounts(tallies)}`
  console.log(tallies.some(hasFailed) ? `not ok ${line}; see ${log}` : `ok     ${line}`)
  for (const [, seeds] of output.stdout.matchAll(/^ *# (seeds run: .*)/gm)) console.log(`${' '.repeat(32)}${seeds}`)
  return tallies
}

/** Returns a tally for each file that was started. */
export async function runSuite(files: readonly string[], options: SuiteOptions): Promise<Tally[]> {
  mkdirSync(LOGS, { recursive: true })
  const tallies: Tally[] = []
  // Source maps slow down loading, so only a run of one file has them, such as the rerun of a failure.
  const nodeFlags = files.length === 1 ? ['--enable-source-maps'] : []
  const running = new Set<string>()
  const progress = setInterval(() => console.log(`still running: ${[...running].join(', ')}`), PROGRESS_MS)
  await schedule(plan(files), async (job) => {
    if (options.untilMs !== undefined && Date.now() >= options.untilMs) return
    running.add(job.name)
    tallies.push(...(await runAndPrint(job, options, nodeFlags)))
    running.delete(job.name)
    progress.refresh()
  })
  clearInterval(progress)
  return tallies.sort((a, b) => a.file.localeCompare(b.file))
}

/** A failure is printed with the command that runs its file again, with the seed and the effort in `env`. */
export function printSummary(title: string, tallies: readonly Tally[], env: NodeJS.ProcessEnv): void {
  const variables = ['TEST_SEED', 'TEST_EFFORT'].map((name) => (env[name] ? `${name}=${env[name]} ` : '')).join('')
  for (const line of formatProblems(tallies, (file) => `${variables}npm test -- ${file}`)) console.log(line)
  console.log(`time: ${describeTotalTime()}`)
  console.log(`${title}: ${formatCounts(tallies)}`)
}

/** Returns what `parse` returns. If it throws, prints the error and `usage`, and exits. */
export function parseOrExit<T>(usage: string, parse: () => T): T {
  try {
    return parse()
  } catch (error) {
    console.error(`${(error as Error).message}\n${usage}`)
    process.exit(2)
  }
}
