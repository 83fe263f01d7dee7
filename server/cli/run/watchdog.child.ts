/**
 * Entry point of the watchdog process. It does nothing while `leasehold run` is responsive. It terminates the command
 * if `run` dies, or stays silent until the lease is about to expire.
 */
import { stat } from 'node:fs/promises'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { ProcessTree } from './process-tree.js'
import { SHARES } from './supervise.js'
import { type Charge, steadyMs } from './watchdog.js'

/** Grace period between SIGTERM and SIGKILL after `run` has died. */
const TIDY_MS = 2_000
const LOOK_MS = 50
/** A responsive `run` reports more often than this. After this much silence the watchdog polls the lease itself. */
const SILENT_MS = 6_000
const ASK_MS = 2_500

/** Only `run` stops the watchdog. Signals sent to a whole service or container are meant for the command. */
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT', 'SIGUSR1', 'SIGUSR2', 'SIGTSTP'] as const) {
  process.on(signal, () => undefined)
}

let state: Charge | null = null
let end: NodeJS.Timeout | undefined
let question: NodeJS.Timeout | undefined

const lines = createInterface({ input: process.stdin })
lines.on('line', (line) => {
  const told = { ...state, ...JSON.parse(line) } as Charge
  state = told
  if (told.endMs === undefined) return
  clearTimeout(end)
  clearTimeout(question)
  // Later than the threshold at which a responsive `run` kills the command itself.
  end = setTimeout(kill, (told.endMs - steadyMs()) * (1 - SHARES.kill / 2), told)
  question = setTimeout(ask, SILENT_MS, told)
})
lines.on('close', () => {
  clearTimeout(end)
  clearTimeout(question)
  if (state !== null) void orphaned(state)
})

function kill(state: Charge): void {
  new ProcessTree(state).kill()
}

async function ask(state: Charge): Promise<void> {
  const { name, token, url, env } = state
  const answer = JSON.parse((await leasehold(env, 'lease', 'get', name, '--json', '--url', url)) || '{}')
  if (answer.code === 'LEASE_NOT_FOUND' || (answer.token ?? token) !== token) kill(state)
  else question = setTimeout(ask, ASK_MS, state)
}

async function orphaned(state: Charge): Promise<void> {
  const { name, token, url, endMs } = state
  const tree = new ProcessTree(state)
  // A command that was just being spawned has its mark by then.
  await sleep(LOOK_MS)
  const untilMs = Math.min(endMs, steadyMs() + TIDY_MS)
  if (tree.members().length > 0) {
    process.stderr.write(`leasehold: "leasehold run ${name}" was killed: terminating its command\n`)
    tree.pass('SIGTERM', false)
  }
  while (tree.members().length > 0) {
    if (steadyMs() > untilMs) tree.kill()
    await sleep(LOOK_MS)
  }
  // Release the unused lease instead of letting it expire.
  if (state.release) await leasehold(state.env, 'lease', 'release', name, '--token', String(token), '--url', url)
}

/** Runs a CLI command in this process and returns its output. Imports lazily, because it is rarely needed. */
async function leasehold(env: Charge['env'], ...args: string[]): Promise<string> {
  const { dispatch } = await import('../framework/dispatch.js')
  // Reading a pipe or /dev/stdin as the credential file could block this process forever.
  const file = env.LEASEHOLD_CREDENTIAL_FILE
  if (file !== undefined && !(await stat(file).catch(() => null))?.isFile()) return ''
  let printed = ''
  const out = (text: string) => {
    printed += text
  }
  await dispatch(args, { out, err: () => undefined, env, color: false, signal: new AbortController().signal })
  return printed
}
