/**
 * Runs the quick tests and prints TAP. A folder's files share one process, because their imports cost more than most of
 * their tests. The `tap` command is bypassed: its mock and coverage hooks triple the start time of each process. Node
 * records coverage itself, for `tap report`.
 */
import { readdirSync, rmSync } from 'node:fs'
import { resolve } from 'node:path'
import t from 'tap'
import { WITHOUT_RUNNER } from '../support/without-runner.js'

/** Folders that run with coverage. Tests that start processes would be far slower with it. */
const COVERED: ReadonlySet<string> = new Set(['machine', 'protocol'])
/** Folders whose files each get a process, and run first: they often wait for children, which would idle a core. */
const ALONE: ReadonlySet<string> = new Set(['tour', 'kill', 'cli', 'simulation'])
/** Two more than a small machine has cores, because many tests wait. */
const JOBS = 4
/** Long enough for a busy machine, and still ends a hang. */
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
// Large folders first, so that the run does not end with one of them running alone.
const folders = [...sizes].sort(([, one], [, other]) => other - one).map(([folder]) => folder)

// The last report goes too, so that it cannot hide a missing one.
for (const old of [COVERAGE, resolve('.tap/report')]) rmSync(old, { recursive: true, force: true })
t.jobs = JOBS
t.setTimeout(0)
// Raises the timeout of the tests inside each file too, from tap's default of 30 s.
const baseEnv = { ...process.env, TAP_TIMEOUT: String(RUN_MS_MAX / 1_000) }

function run(name: string, args: readonly string[], env: NodeJS.ProcessEnv = baseEnv): void {
  const [program, ...before] = WITHOUT_RUNNER
  const command = [...before, process.execPath, '--enable-source-maps', ...args]
  void t.spawn(program, command, { name, env, buffered: true, timeout: RUN_MS_MAX, at: null, stack: '' })
}

for (const file of alone) run(`${FOLDER}/${file}`, [`${FOLDER}/${file}`])
for (const folder of folders) {
  const env = COVERED.has(folder) ? { ...baseEnv, NODE_V8_COVERAGE: COVERAGE } : baseEnv
  run(`${FOLDER}/${folder}`, [`${FOLDER}/runner/folder.js`, folder], env)
}
