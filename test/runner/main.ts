/**
 * The entry point of `npm test` (the quick tests, `*.test.ts`) and `npm run test:long` (`*.long.ts`, seeded from the
 * commit hash, so that each commit meets new cases). The output ends with the skips, the failures and the totals.
 */
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { COVERAGE, checkCoverage } from '../repo/coverage.js'
import { commitSeed } from '../support/seed.js'
import { COVERING, type Job, plan, schedule, select, testFiles } from './plan.js'
import { runJob } from './process.js'
import { formatCounts, formatProblems, type Tally, tallyOutput } from './tally.js'

const USAGE = 'usage: npm test -- [--long] [--coverage] [--require-programs] [FILE | FOLDER]...'
const FLAG = { type: 'boolean', default: false } as const
const LOGS = '.tap/logs'
/** Reasons to skip that no installation removes, and that `--require-programs` therefore accepts. */
const MACHINE_LIMIT =
  /\b(?:root|Linux|Node \d+|namespaces?(?! need iproute2)|cannot (?:add|set|trace|be mounted))\b|\/proc/

function parseCommandLine() {
  try {
    const options = { long: FLAG, coverage: FLAG, 'require-programs': FLAG }
    const { values, positionals } = parseArgs({ options, allowPositionals: true })
    return { ...values, files: select(testFiles(), positionals, values.long) }
  } catch (error) {
    console.error(`${(error as Error).message}\n${USAGE}`)
    process.exit(2)
  }
}

const { files, long, coverage, 'require-programs': requirePrograms } = parseCommandLine()
const seed = long ? String(commitSeed()) : process.env.TEST_SEED
const tallies: Tally[] = []
const secondsSince = (startMs: number): string => `${((performance.now() - startMs) / 1_000).toFixed(1)} s`

async function run(job: Job): Promise<void> {
  const startMs = performance.now()
  const covered = coverage && job.name === COVERING
  const output = await runJob(job, { TEST_SEED: seed, ...(covered && { NODE_V8_COVERAGE: resolve(COVERAGE) }) })
  const log = `${LOGS}/${job.name.replaceAll('/', '-')}.log`
  writeFileSync(log, output.stdout + output.stderr)
  const results = tallyOutput(job.files, output)
  for (const { skips, failures } of requirePrograms ? results : [])
    for (const { test, reason } of skips)
      if (!MACHINE_LIMIT.test(reason)) failures.push([`${test}: skipped: ${reason}`])
  tallies.push(...results)
  const failed = results.some(({ failures }) => failures.length > 0)
  const name = job.files.length === 1 ? job.files[0] : job.name
  const line = `${secondsSince(startMs).padStart(8)}  ${name}: ${formatCounts(results)}`
  console.log(failed ? `not ok ${line}; see ${log}` : `ok     ${line}`)
  for (const [, seeds] of output.stdout.matchAll(/^ *# (seeds run: .*)/gm)) console.log(`${' '.repeat(19)}${seeds}`)
}

/** The command that runs a file again, with the same seed and effort. */
function again(file: string): string {
  const variables = Object.entries({ TEST_SEED: seed, TEST_EFFORT: process.env.TEST_EFFORT })
  return `${variables.map(([name, value]) => (value ? `${name}=${value} ` : '')).join('')}npm test -- ${file}`
}

mkdirSync(LOGS, { recursive: true })
if (coverage) rmSync(COVERAGE, { recursive: true, force: true })
await schedule(plan(files), run)
const isCovered = !coverage || (await checkCoverage())
tallies.sort((a, b) => a.file.localeCompare(b.file))
for (const line of formatProblems(tallies, again)) console.log(line)
console.log(`time: ${secondsSince(0)}`)
console.log(`${long ? 'long tests' : 'tests'}: ${formatCounts(tallies)}`)
process.exitCode = isCovered && files.length > 0 && tallies.every(({ failures }) => failures.length === 0) ? 0 : 1
