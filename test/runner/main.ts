/**
 * The entry point of `npm test` (the deterministic quick tests, `*.test.ts`) and `npm run test:long` (`*.long.ts`,
 * seeded from the commit hash, so that each commit meets new cases). Both accept tap's arguments and file names. The
 * output ends with each failure, the command that reproduces it, and the totals.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { commitSeed, formatSummary, parseTap, sumTallies, type Tally } from './tally.js'

/** On Windows, the commands of packages are shell scripts. */
const SHELL = process.platform === 'win32'
const SIMULATIONS = 'test/dist/simulation'
const LONG = [
  '--include=test/dist/**/*.long.js',
  // Quick property tests, run again with the commit's seed.
  ...['machine', 'protocol', 'linearizability', 'raft'].map((folder) => `--include=test/dist/${folder}/**/*.test.js`),
  '--include=test/dist/http/**/fuzz.test.js',
  '--exclude=none',
  '--jobs=2',
  // Tests that depend on real time run serially.
  ...['bench', 'chaos', 'cli', 'console', 'deploy', 'etcd', 'kill'].map((folder) => `--serial=test/dist/${folder}`),
  '--timeout=1500',
]

interface Run {
  readonly succeeded: boolean
  readonly tally: Tally
}

function tap(args: readonly string[], env?: NodeJS.ProcessEnv): Promise<Run> {
  return run('tap', ['--reporter=tap', ...args], env)
}

function run(program: string, args: readonly string[], env: NodeJS.ProcessEnv = process.env): Promise<Run> {
  return collect(spawn(program, args, { stdio: ['inherit', 'pipe', 'inherit'], shell: SHELL, env }))
}

/** Reads the TAP that `child` prints, and echoes each file's result as it arrives. */
async function collect(child: ChildProcess): Promise<Run> {
  const closed = once(child, 'close')
  const lines: string[] = []
  for await (const line of createInterface({ input: child.stdout! })) {
    lines.push(line)
    if (/^(?:not )?ok |^Bail out/.test(line)) console.log(line)
  }
  const [code] = await closed
  return { succeeded: code === 0, tally: parseTap(lines) }
}

function conclude(what: string, runs: readonly Run[], again: (file: string) => string): boolean {
  const tally = sumTallies(runs.map((run) => run.tally))
  for (const line of formatSummary(what, tally, again)) console.log(line)
  return runs.every(({ succeeded: ended }) => ended) && tally.failed === 0 && tally.passed > 0
}

/** Runs all quick tests and the coverage check, or passes the arguments to tap if there are any. */
async function quick(args: readonly string[]): Promise<boolean> {
  const again = (file: string) => `npx tap ${file}`
  if (args.length > 0) return conclude('tests', [await tap(args)], again)
  const all = await run('node', ['test/dist/runner/files.js'])
  spawnSync('tap', ['report'], { stdio: ['ignore', 'ignore', 'inherit'], shell: SHELL })
  const { status } = spawnSync('node', ['test/dist/repo/coverage.js'], { stdio: 'inherit', shell: SHELL })
  return conclude('tests', [all], again) && status === 0
}

/** Runs the long simulations that `args` do not exclude, in a session of their own so that it can have a low priority. */
function simulate(args: readonly string[], env: NodeJS.ProcessEnv): Promise<Run> {
  const files = readdirSync(SIMULATIONS, { recursive: true, encoding: 'utf8' })
    .map((file) => `${SIMULATIONS}/${file}`)
    .filter((file) => file.endsWith('.long.js') && !args.includes(`--exclude=${file}`))
  const child = spawn(process.execPath, ['test/dist/runner/simulations.js', ...files], {
    stdio: ['ignore', 'pipe', 'inherit'],
    detached: true,
    env,
  })
  // Signals from the terminal do not reach another session.
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.once(signal, () => {
      if (child.exitCode === null) process.kill(-child.pid!, 'SIGKILL')
      process.kill(process.pid, signal)
    })
  }
  return collect(child)
}

async function long(args: readonly string[]): Promise<boolean> {
  const seed = String(commitSeed())
  const env = { ...process.env, TEST_SEED: seed }
  // Any other argument, such as a file name or a pattern, is for tap to interpret.
  const wholeSuite = !SHELL && args.every((arg) => /^--exclude=[\w/.-]+$/.test(arg))
  const runs = wholeSuite
    ? [tap([...LONG, `--exclude=${SIMULATIONS}/**/*.long.js`, ...args], env), simulate(args, env)]
    : [tap([...LONG, ...args], env)]
  return conclude('long tests', await Promise.all(runs), (file) => `TEST_SEED=${seed} npm run test:long -- ${file}`)
}

const [kind, ...args] = process.argv.slice(2)
process.exitCode = (await (kind === 'long' ? long(args) : quick(args))) ? 0 : 1
