/** Runs one job in a child process, and collects its output. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import { isUnder, kindOf } from './files.js'
import { DOWNLOADING, type Job } from './plan.js'
import type { Output } from './tally.js'

const LOAD = fileURLToPath(new URL('./load.js', import.meta.url))
/** Replace tap's default of 30 s. Long enough for a busy machine, and still end a hang. */
const TIMEOUT_MINUTES = { test: 20, long: 25, soak: 120 }
/** After the timeout, tap has this long to report it. A process in an endless loop cannot. */
const GRACE_MS = 60_000
/** A larger young generation saves about a tenth of the CPU time. */
const NODE_FLAGS = ['--max-semi-space-size=64']

const children = new Set<ChildProcess>()
// npm and supervisors signal only this process.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
  process.once(signal, () => {
    for (const child of children) child.kill(signal)
    process.kill(process.pid, signal)
  })

export async function runJob({ files }: Job, env: NodeJS.ProcessEnv, nodeFlags: readonly string[]): Promise<Output> {
  const timeoutMs = TIMEOUT_MINUTES[kindOf(files[0]!)!] * 60_000
  // Extra certificates delay the start of every Node.js process. Only the tests that download packages need them.
  const NODE_EXTRA_CA_CERTS = isUnder(files[0]!, DOWNLOADING) ? process.env.NODE_EXTRA_CA_CERTS : undefined
  const child = spawn(process.execPath, [...NODE_FLAGS, ...nodeFlags, LOAD, ...files], {
    env: { ...process.env, NODE_EXTRA_CA_CERTS, ...env, TAP_TIMEOUT: String(timeoutMs / 1_000) },
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  children.add(child)
  const output = { stdout: '', stderr: '' }
  for (const name of ['stdout', 'stderr'] as const)
    child[name].setEncoding('utf8').on('data', (text: string) => {
      output[name] += text
    })
  let timedOut = false
  const timer = setTimeout(() => {
    timedOut = true
    child.kill('SIGKILL')
    // Its children may still hold the pipes open.
    child.stdout.destroy()
    child.stderr.destroy()
  }, timeoutMs + GRACE_MS)
  const [code, signal] = await once(child, 'close')
  clearTimeout(timer)
  children.delete(child)
  const failure = code === 0 ? null : `ended with ${signal ?? `exit code ${code}`}`
  return { ...output, failure: timedOut ? `timed out after ${timeoutMs / 1_000} s` : failure }
}
