/**
 * `npm test`: the quick tests (`*.test.ts`), the same each time. `npm run test:long`: those that take minutes (`*.long.ts`); what they throw
 * dice for follows from the commit, so that each one is tried in worlds of its own. Either takes arguments of tap, and files. The last
 * lines say what failed, why, how to see it again, and the totals.
 */
import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { conclusion, joined, seedOfCommit, type Tally, talliedTap } from './tally.js'

/** There, commands of packages are scripts. */
const SHELL = process.platform === 'win32'
const LONG = [
  '--include=test/dist/**/*.long.js',
  // Quick, and their generated values are others for each commit.
  ...['machine', 'protocol', 'linearizability', 'raft'].map((room) => `--include=test/dist/${room}/**/*.test.js`),
  '--include=test/dist/http/**/fuzz.test.js',
  '--exclude=none',
  // Two simulate without a pause. What needs the machine to itself, since its claims are of real time, runs alone.
  '--jobs=2',
  ...['bench', 'chaos', 'cli', 'kill'].map((room) => `--serial=test/dist/${room}`),
  '--timeout=1500',
]

interface Run {
  readonly ended: boolean
  readonly tally: Tally
}

function tap(args: readonly string[], env?: NodeJS.ProcessEnv): Promise<Run> {
  return run('tap', ['--reporter=tap', ...args], env)
}

/** A run of test files, of which each file's line is shown as it comes. */
async function run(program: string, args: readonly string[], env: NodeJS.ProcessEnv = process.env): Promise<Run> {
  const child = spawn(program, args, { stdio: ['inherit', 'pipe', 'inherit'], shell: SHELL, env })
  const closed = once(child, 'close')
  const lines: string[] = []
  for await (const line of createInterface({ input: child.stdout })) {
    lines.push(line)
    if (/^(?:not )?ok |^Bail out/.test(line)) console.log(line)
  }
  const [code] = await closed
  return { ended: code === 0, tally: talliedTap(lines) }
}

function conclude(what: string, runs: readonly Run[], again: (file: string) => string): boolean {
  const tally = joined(runs.map((run) => run.tally))
  for (const line of conclusion(what, tally, again)) console.log(line)
  return runs.every(({ ended }) => ended) && tally.failed === 0 && tally.passed > 0
}

/** All of them, and whether they covered what they must; or what is named, by tap itself. */
async function quick(args: readonly string[]): Promise<boolean> {
  const again = (file: string) => `npx tap ${file}`
  if (args.length > 0) return conclude('tests', [await tap(args)], again)
  const all = await run('node', ['test/dist/runner/files.js'])
  spawnSync('tap', ['report'], { stdio: ['ignore', 'ignore', 'inherit'], shell: SHELL })
  const { status } = spawnSync('node', ['test/dist/repo/coverage.js'], { stdio: 'inherit', shell: SHELL })
  return conclude('tests', [all], again) && status === 0
}

function commit(): string {
  try {
    return execFileSync('git', ['rev-parse', 'HEAD'], { encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] })
  } catch {
    return ''
  }
}

async function long(args: readonly string[]): Promise<boolean> {
  const seed = process.env.TEST_SEED ?? String(seedOfCommit(commit()))
  const run = await tap([...LONG, ...args], { ...process.env, TEST_SEED: seed })
  return conclude('long tests', [run], (file) => `TEST_SEED=${seed} npm run test:long -- ${file}`)
}

const [kind, ...args] = process.argv.slice(2)
process.exitCode = (await (kind === 'long' ? long(args) : quick(args))) ? 0 : 1
