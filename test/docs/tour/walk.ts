/** Runs the examples of a page as a reader would, in a scratch folder. Only ports and timing are changed. See steps.ts. */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import t, { type Test } from '#tap'
import { isListening } from '../../support/listen.js'
import { postgresMissing } from '../../support/postgres/index.js'
import { STABLE_LEADER } from '../../support/process-cluster.js'
import { etcdMissing } from '../../support/system/etcd-cluster.js'
import { freePorts } from '../../support/system/ports.js'
import { HANG_MS, waitFor } from '../../support/until.js'
import { shiftToEndOfMonth, WallClock } from '../../system/chaos/wall-clock.js'
import { normalize } from './blocks.js'
import { DATABASE_HOST, startDatabase } from './database.js'
import { ROOT, stepsOfPage } from './pages.js'
import type { Step } from './steps.js'
import { Terminal } from './terminal.js'

/** The ports that examples use: the default port, the following ones for more members, and the gateway port. */
const PORTS = [...Array.from({ length: 14 }, (_, at) => 7_420 + at), 7_440]
/** The examples' short timeouts and refills, which a busy machine could reach, and what replaces them. */
const PATIENT = [
  [/\b(wait|attemptTimeout): '\ds'/g, "$1: '1m'"],
  [/\b2\/m\b/g, '2/h'],
  [/\?header=x-api-key/g, '$&&timeoutMs=10000'],
  [/leasehold recover etcd$/gm, '$& --wait 100s'],
  // These must also pass, so the test waits for them.
  [/--accept-loss --wait 1h/g, '--accept-loss --wait 1s'],
  [/ttl: '2s'/g, "ttl: '5s'"],
] as const
/** A preload, because `leasehold dev` passes no LEASEHOLD_ variable on to its members. */
const SET_STABLE_LEADER = `data:text/javascript,Object.assign(process.env,${encodeURI(JSON.stringify(STABLE_LEADER))})`
const HALF_MONTH_MS = 14.5 * 86_400_000

interface Running {
  readonly process: ChildProcess
  output(): string
}

const ended = ({ process: { exitCode, signalCode } }: Running): boolean => exitCode !== null || signalCode !== null

/** Waits for the shell of a server that an example has killed. */
async function exitOf(running: Running): Promise<void> {
  await once(running.process, 'exit', { signal: AbortSignal.timeout(HANG_MS) }).catch((cause: unknown) => {
    throw new Error(`the server that was killed still runs: ${running.output()}`, { cause })
  })
}

/** Kills the server's process group. */
export async function kill(running: Running): Promise<void> {
  if (ended(running)) return
  const closed = once(running.process, 'close')
  process.kill(-running.process.pid!, 'SIGKILL')
  await closed
}

/** Runs `npm start` or `leasehold dev`, and resolves once every member serves. */
export async function startServer(text: string, cwd: string, env: NodeJS.ProcessEnv): Promise<Running> {
  const server = spawn('bash', ['-c', text], { cwd, env, stdio: ['ignore', 'pipe', 'pipe'], detached: true })
  let output = ''
  const serving = new Promise<void>((resolve, reject) => {
    const take = (some: string) => {
      output += some
      if (/"serving"|all members serve/.test(output)) resolve()
    }
    server.stdout.setEncoding('utf8').on('data', take)
    server.stderr.setEncoding('utf8').on('data', take)
    server.once('close', () => reject(new Error(`"${text}" ended: ${output}`)))
    setTimeout(() => reject(new Error(`"${text}" does not serve: ${output}`)), HANG_MS).unref()
  })
  const running = { process: server, output: () => output }
  await serving.catch(async (error: Error) => {
    await kill(running)
    throw error
  })
  return running
}

/** Moves a page's own service from port 3000 to `port`, and lengthens the timeouts of its rate limits and requests. */
export function adaptService(text: string, port: number): string {
  return text
    .replaceAll(/(127\.0\.0\.1:|port[:=]? ?|listen\()3000\b/g, `$1${port}`)
    .replaceAll("timeout: '2s'", "timeout: '1m'")
    .replaceAll(/\b(wait|timeout)=(?:\d|"\ds")(?=[,)])/g, '$1=60')
}

/** Runs a page's own service until the test ends, and resolves once it listens. */
async function startService(t: Test, text: string, port: number, cwd: string, env: NodeJS.ProcessEnv): Promise<void> {
  const service = spawn('bash', ['-c', text], { cwd, env, stdio: ['ignore', 'pipe', 'pipe'], detached: true })
  let output = ''
  for (const stream of [service.stdout, service.stderr]) {
    stream.setEncoding('utf8').on('data', (some: string) => {
      output += some
    })
  }
  const running = { process: service, output: () => output }
  t.teardown(async () => {
    if (!t.passing()) console.error(`output of ${text}:\n${output}`)
    await kill(running)
  })
  await waitFor(`"${text}" listens`, () => {
    if (ended(running)) throw new Error(`"${text}" ended: ${output}`)
    return isListening(port)
  })
}

const needsDatabase = (steps: readonly Step[]): boolean => steps.some(({ text }) => text.includes('$ADMIN_URL'))

/** Returns the reason to skip a page whose examples need a program that is missing, or false if they can run. */
export function missingProgram(steps: readonly Step[]): string | false {
  if (steps.some(({ text }) => /\s--etcd\b/.test(text)) && etcdMissing()) return etcdMissing()
  if (needsDatabase(steps) && postgresMissing !== null) return postgresMissing
  return steps.some(({ text }) => /\bopenssl /.test(text)) && opensslMissing()
}

export function opensslMissing(): string | false {
  const { stdout } = spawnSync('openssl', ['version'], { encoding: 'utf8' })
  return /^OpenSSL ([3-9]|\d\d)\./.test(stdout ?? '') ? false : 'needs OpenSSL 3'
}

/** Registers one test for each page that has examples. */
export function walkAll(pages: readonly string[]): void {
  for (const page of pages) {
    const steps = stepsOfPage(page)
    if (steps.length === 0) continue
    const options = { skip: missingProgram(steps) }
    t.test(`the examples in ${page} work`, options, (t) => walk(t, page, steps))
  }
}

export interface Workspace {
  readonly folder: string
  readonly env: NodeJS.ProcessEnv
  /** Gives an example the ports of this workspace, and the durations of PATIENT. */
  adapt(text: string): string
}

/** A folder that behaves like a built clone, with its own ports. */
export async function createWorkspace(): Promise<Workspace> {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-tour-'))
  for (const name of ['node_modules', 'dist', 'server', 'client', 'protocol', 'test'])
    symlinkSync(join(ROOT, name), join(folder, name))
  // `npm start` must not rebuild the real clone while other tests use it.
  mkdirSync(join(folder, 'scripts'))
  writeFileSync(join(folder, 'scripts', 'build.mjs'), '')
  // With `bin` in the manifest, npx looks for this package in node_modules, which fails with these symlinks.
  const { bin: _, ...manifest } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'))
  writeFileSync(join(folder, 'package.json'), JSON.stringify(manifest))
  const port = (await freePorts(PORTS.length))[0]!
  const withPorts = (text: string) =>
    PORTS.reduce((all, one, at) => all.replaceAll(`127.0.0.1:${one}`, `127.0.0.1:${port + at}`), text).replaceAll(
      'leasehold dev',
      `leasehold dev --port ${port}`,
    )
  const adapt = (text: string) => PATIENT.reduce((all, [from, to]) => all.replaceAll(from, to), withPorts(text))
  const env = {
    ...Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(LEASEHOLD_|npm_|TAP)/.test(name))),
    PATH: `${join(folder, 'node_modules', '.bin')}:${process.env.PATH}`,
    LEASEHOLD_LISTEN: `127.0.0.1:${port}`,
    LEASEHOLD_URL: `http://127.0.0.1:${port}`,
    NODE_OPTIONS: `--import ${SET_STABLE_LEADER}`,
    PYTHONPATH: join(ROOT, 'python/src'),
    PYTHONDONTWRITEBYTECODE: '1',
    USER: 'you',
  }
  return { folder, env, adapt }
}

export async function walk(t: Test, page: string, steps: readonly Step[]): Promise<void> {
  const { folder, env, adapt } = await createWorkspace()
  t.teardown(() => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }))
  if (steps.some(({ text }) => text.includes('/month'))) {
    // No month may end while an example counts its usage.
    const clock = new WallClock(join(folder, 'clock'), shiftToEndOfMonth(HALF_MONTH_MS))
    Object.assign(env, clock.env, { NODE_OPTIONS: [env.NODE_OPTIONS, ...clock.nodeFlags].join(' ') })
  }
  const database = needsDatabase(steps) ? await startDatabase(t, folder) : null
  const terminal = new Terminal(folder, { ...env, ADMIN_URL: database?.ADMIN_URL })
  t.teardown(() => terminal.close())
  await terminal.run(`docker() { node '${join(import.meta.dirname, 'docker.child.js')}' "$@"; }`)
  const startsServer = steps.some(
    ({ kind, text }) => kind === 'serve' || /\bleasehold (?:serve|dev)\b|\bdocker run\b/.test(text),
  )
  let server = startsServer ? null : await startServer('leasehold serve', folder, env)
  t.teardown(async () => {
    if (server !== null) await kill(server)
  })
  if (server !== null) await waitFor('the server is ready', async () => (await fetch(`${env.LEASEHOLD_URL}/readyz`)).ok)

  const [servicePort] = steps.some(({ text }) => text.includes(':3000')) ? await freePorts(1) : []
  let printed: () => string = () => ''
  for (const step of steps) {
    const at = `${page}:${step.line}`
    const given = database === null ? step.text : step.text.replaceAll(DATABASE_HOST, database.host)
    const text = adapt(servicePort === undefined ? given : adaptService(given, servicePort))
    if (step.kind === 'file') writeFileSync(join(folder, step.name), `${text}\n`, { flag: step.appends ? 'a' : 'w' })
    else if (step.kind === 'output') t.equal(normalize(printed()), normalize(text), `${at} is the output`)
    else if (step.kind === 'partial-output') {
      const output = normalize(printed()).split('\n')
      for (const line of normalize(text).split('\n')) t.ok(output.includes(line), `${at} has: ${line}`, { output })
    } else if (step.kind === 'serve') {
      if (server !== null && !ended(server)) await exitOf(server)
      server = await startServer(text, folder, env)
      printed = server.output
      t.pass(`${at} serves`)
    } else if (step.kind === 'service') {
      await startService(t, text, servicePort!, folder, env)
      t.pass(`${at} listens`)
    } else {
      const { output, code } = await terminal.run(text)
      printed = () => output
      t.equal(code, 0, `${at} exits 0`, { output })
    }
  }
}
