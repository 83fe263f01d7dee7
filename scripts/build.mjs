/**
 * Installs and builds whatever is missing or out of date, so that `npm start` and `npm test` work in a fresh clone. It
 * imports only Node's modules, and prints only to stderr, because stdout belongs to the command that follows.
 *
 *   --tests   also compiles the tests and benchmarks, and checks all types
 *   --force   builds even if nothing changed, and never installs: npm runs this during its own installs
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'

const WORKSPACES = ['protocol', 'server', 'client', 'console']
const OUTPUTS = ['dist/cli/main.js', ...WORKSPACES.map((name) => `${name}/dist/tsconfig.tsbuildinfo`)]
/** The sources outside the workspaces and `packaging`. The console includes the runbook. */
const OTHER_SOURCES = ['package-lock.json', 'tsconfig.base.json', 'docs/monitoring/runbook.md']
const TSC = 'node_modules/typescript/bin/tsc'
/** npm writes this list of packages at the end of an install. */
const INSTALLED = 'node_modules/.package-lock.json'
/** The fingerprint of the sources of the last complete build. test/support/system/main-path.ts also reads it. */
const STAMP = '.build-stamp'
/** Holds the PID of the process that is building. */
const LOCK = '.build-lock'
const POLL_MS = 200
/** The compiler's four type checkers repeat much of each other's work, which is slower unless cores are idle. */
const CHECK = availableParallelism() < 4 ? ['--checkers', '1'] : []

const { tests, force } = parseArgs({ options: { tests: { type: 'boolean' }, force: { type: 'boolean' } } }).values
const parentPid = process.ppid
process.chdir(join(import.meta.dirname, '..'))
// The compiler trusts $PWD. If that has a symbolic link, it loads a workspace under two paths, with incompatible types.
process.env.PWD = process.cwd()

const read = (path) => (existsSync(path) ? readFileSync(path, 'utf8') : '')

function sourcesIn(folder) {
  return readdirSync(folder, { withFileTypes: true }).flatMap((entry) => {
    if (/^(?:dist|node_modules|\..*|.*\.md)$/.test(entry.name)) return []
    return entry.isDirectory() ? sourcesIn(join(folder, entry.name)) : [join(folder, entry.name)]
  })
}

function fingerprint() {
  const sources = [...OTHER_SOURCES, ...[...WORKSPACES, 'packaging'].flatMap(sourcesIn)]
  return sources.map((path) => `${path} ${statSync(path).ctimeMs}\n`).join('')
}

const isBuilt = () => !force && OUTPUTS.every(existsSync) && read(STAMP) === fingerprint()

/** Whether the lockfile's packages are installed. A server that is already built needs no development packages. */
function isInstalled(withDev) {
  if (!existsSync(INSTALLED)) return false
  const installed = JSON.parse(read(INSTALLED)).packages
  return Object.entries(JSON.parse(read('package-lock.json')).packages).every(([path, wanted]) => {
    if (!path.includes('node_modules/') || ((wanted.dev || wanted.devOptional) && !withDev)) return true
    return path in installed ? installed[path].version === wanted.version && existsSync(path) : wanted.optional
  })
}

/** The compiler never deletes the output of a deleted source, and other code could still import it. */
function removeStaleOutput(folder) {
  const dist = join(folder, 'dist')
  const isCompilerMap = (path) => path.endsWith('.js.map') && !path.startsWith('cjs')
  const maps = existsSync(dist) ? readdirSync(dist, { recursive: true }).filter(isCompilerMap) : []
  const hasSource = (map) => ['ts', 'tsx', 'js'].some((type) => existsSync(join(folder, map.replace(/js\.map$/, type))))
  if (!maps.every(hasSource)) rmSync(dist, { recursive: true })
}

/** Runs one step, and exits if it fails. */
async function run(program, ...args) {
  const child = spawn(program, args, {
    stdio: ['ignore', 2, 2],
    shell: program === 'npm' && process.platform === 'win32',
  })
  // npm forwards a signal only to the shell that started this script.
  const watch = setInterval(() => process.ppid === parentPid || child.kill(), POLL_MS)
  const [code, signal] = await once(child, 'exit')
  clearInterval(watch)
  if (code === 0 && process.ppid === parentPid) return
  console.error(`cannot build Leasehold: "${[program, ...args].join(' ')}" ended with ${signal ?? `exit code ${code}`}`)
  process.exit(1)
}

function isRunning(pid) {
  try {
    return pid > 0 && pid !== process.pid && process.kill(pid, 0)
  } catch {
    return false
  }
}

/** Waits for any other build in this clone, and excludes others until this process exits. */
async function lock() {
  const holder = Number(read(LOCK))
  if (isRunning(holder)) console.error(`waiting for the build in process ${holder}; if there is none, delete ${LOCK}`)
  while (isRunning(Number(read(LOCK)))) await sleep(POLL_MS)
  if (existsSync(LOCK) && !isRunning(Number(read(LOCK)))) rmSync(LOCK, { force: true })
  try {
    writeFileSync(LOCK, String(process.pid), { flag: 'wx' })
  } catch (error) {
    if (error.code === 'EEXIST') return lock()
    throw error
  }
  process.once('exit', () => rmSync(LOCK, { force: true }))
}

if (tests || !isBuilt() || !isInstalled(false)) {
  await lock()
  if (!force && !isInstalled(tests || !isBuilt())) {
    console.error('installing dependencies')
    rmSync(INSTALLED, { force: true })
    await run('npm', 'ci', '--include=dev', '--ignore-scripts', '--no-audit', '--no-fund')
  }
  if (!isBuilt()) {
    console.error('building Leasehold')
    // Taken first, so that an edit during the build causes another one.
    const sources = fingerprint()
    rmSync(STAMP, { force: true })
    WORKSPACES.forEach(removeStaleOutput)
    await run(process.execPath, TSC, '-b', ...WORKSPACES, 'client/testing', ...(tests ? CHECK : ['--noCheck']))
    await run(process.execPath, 'packaging/build.mjs')
    writeFileSync(STAMP, sources)
  }
  if (tests) {
    for (const folder of ['test', 'bench']) removeStaleOutput(folder)
    await run(process.execPath, TSC, '-b', ...CHECK)
  }
}
