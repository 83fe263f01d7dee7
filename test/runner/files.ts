/**
 * The quick tests: those of a room in one process, since what they import costs more than most of them; but each file in one of its own
 * where tests start processes themselves. As `tap` runs them, but without the hooks for mocks and coverage that it puts into each process,
 * with which a start takes three times as long. Prints TAP. What covered which lines of the rooms that must be covered is written down by
 * Node itself, for `tap report`.
 */
import { readdirSync, rmSync } from 'node:fs'
import { resolve } from 'node:path'
import t from 'tap'
import { WITHOUT_RUNNER } from '../support/without-runner.js'

/** The rooms that must be covered to the last branch. Measured, tests that start processes would take far longer. */
const COVERED: ReadonlySet<string> = new Set(['machine', 'protocol'])
/** They start processes and often wait for them: begun last, they would leave a core idle. */
const ALONE: ReadonlySet<string> = new Set(['tour', 'kill', 'cli', 'simulation'])
/** Two more than a small machine has cores, since many of them wait. */
const JOBS = 4
/** A hang must end, and a busy machine may take its time. */
const RUN_MS_MAX = 600_000

const FOLDER = 'test/dist'
const COVERAGE = resolve('.tap/coverage')

const files = readdirSync(FOLDER, { recursive: true, encoding: 'utf8' })
  .map((file) => file.replaceAll('\\', '/'))
  .filter((file) => file.endsWith('.test.js'))
  .sort()
const folderOf = (file: string): string => file.slice(0, file.indexOf('/'))
const alone = files
  .filter((file) => ALONE.has(folderOf(file)))
  .sort((a, b) => Number(/^cli/.test(a)) - Number(/^cli/.test(b)))
const sizes = new Map<string, number>()
for (const folder of files.map(folderOf)) if (!ALONE.has(folder)) sizes.set(folder, (sizes.get(folder) ?? 0) + 1)
// Large ones first: begun last, they would be waited for alone.
const rooms = [...sizes].sort(([, one], [, other]) => other - one).map(([folder]) => folder)

// With the report of the last run, so that none stands in for a missing one.
for (const old of [COVERAGE, resolve('.tap/report')]) rmSync(old, { recursive: true, force: true })
t.jobs = JOBS
t.setTimeout(0)
// Of a file's own tests as well: tap gives them half a minute, unless it is told.
const patient = { ...process.env, TAP_TIMEOUT: String(RUN_MS_MAX / 1_000) }

function run(name: string, args: readonly string[], env: NodeJS.ProcessEnv = patient): void {
  const [program, ...before] = WITHOUT_RUNNER
  const command = [...before, process.execPath, '--enable-source-maps', ...args]
  void t.spawn(program, command, { name, env, buffered: true, timeout: RUN_MS_MAX, at: null, stack: '' })
}

for (const file of alone) run(`${FOLDER}/${file}`, [`${FOLDER}/${file}`])
for (const folder of rooms) {
  const env = COVERED.has(folder) ? { ...patient, NODE_V8_COVERAGE: COVERAGE } : patient
  run(`${FOLDER}/${folder}`, [`${FOLDER}/runner/folder.js`, folder], env)
}
