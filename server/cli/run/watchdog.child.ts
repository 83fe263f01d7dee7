/**
 * Entry point of the watchdog process. It does nothing while `leasehold run` is responsive. It terminates the command
 * if `run` dies, or stays silent until the lease is about to expire.
 */
import { stat } from 'node:fs/promises'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { ProcessTree } from './process-tree.js'
import { TTL_FRACTIONS } from './supervise.js'
import { monotonicMs, type WatchdogState } from './watchdog.js'

/** Grace period between SIGTERM and SIGKILL after `run` has died. */
const GRACE_MS = 2_000
const PROCESS_POLL_MS = 50
/** A responsive `run` reports more often than this. After this much silence the watchdog polls the lease itself. */
const SILENT_MS = 6_000
const LEASE_POLL_MS = 2_500

/** Only `run` stops the watchdog. Signals sent to a whole service or container are meant for the command. */
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT', 'SIGUSR1', 'SIGUSR2', 'SIGTSTP'] as const) {
  process.on(signal, () => undefined)
}

let current: WatchdogState | null = null
let killTimer: NodeJS.Timeout | undefined
let pollTimer: NodeJS.Timeout | undefined

const lines = createInterface({ input: process.stdin })
lines.on('line', (line) => {
  const next = { ...current, ...JSON.parse(line) } as WatchdogState
  current = next
  if (next.endMs === undefined) return
  clearTimeout(killTimer)
  clearTimeout(pollTimer)
  // Later than the threshold at which a responsive `run` kills the command itself.
  killTimer = setTimeout(kill, (next.endMs - monotonicMs()) * (1 - TTL_FRACTIONS.kill / 2), next)
  pollTimer = setTimeout(pollLease, SILENT_MS, next)
})
lines.on('close', () => {
  clearTimeout(killTimer)
  clearTimeout(pollTimer)
  if (current !== null) void onParentExit(current)
})

function kill(state: WatchdogState): void {
  new ProcessTree(state).kill()
}

async function pollLease(state: WatchdogState): Promise<void> {
  const { name, token, shared, url, env } = state
  const only = shared ? ['--token', String(token)] : []
  // A failure, as when the package is being replaced, must not end this process: it still has to kill the command.
  const printed = await runCli(env, 'lease', 'get', name, ...only, '--json', '--url', url).catch(() => '')
  const response = JSON.parse(printed || '{}')
  if (response.code === 'LEASE_NOT_FOUND' || (response.token ?? token) !== token) kill(state)
  else pollTimer = setTimeout(pollLease, LEASE_POLL_MS, state)
}

async function onParentExit(state: WatchdogState): Promise<void> {
  const { name, token, url, endMs } = state
  const tree = new ProcessTree(state)
  // A command that was just being spawned has its mark by then.
  await sleep(PROCESS_POLL_MS)
  const untilMs = Math.min(endMs, monotonicMs() + GRACE_MS)
  if (tree.members().length > 0) {
    process.stderr.write(`leasehold: "leasehold run ${name}" was killed: terminating its command\n`)
    tree.forward('SIGTERM', false)
  }
  while (tree.members().length > 0) {
    if (monotonicMs() > untilMs) tree.kill()
    await sleep(PROCESS_POLL_MS)
  }
  // Release the unused lease instead of letting it expire.
  if (await releaseWithReport(state)) return
  if (state.release) await runCli(state.env, 'lease', 'release', name, '--token', String(token), '--url', url)
}

/** Returns false if only a release without an outcome can succeed. */
async function releaseWithReport(state: WatchdogState): Promise<boolean> {
  if (state.report === undefined || (await mayBlock(state.env))) return false
  // The package may have been removed or downgraded since.
  const module = await import('./release-killed.js').catch(() => null)
  return module?.releaseKilled(state, state.report.keepUntilMs - monotonicMs()) ?? false
}

/** Reading a pipe or /dev/stdin as the credential file could block this process forever. */
async function mayBlock({ LEASEHOLD_CREDENTIAL_FILE: file }: WatchdogState['env']): Promise<boolean> {
  return file !== undefined && !(await stat(file).catch(() => null))?.isFile()
}

/** Runs a CLI command in this process and returns its output. Imports lazily, because it is rarely needed. */
async function runCli(env: WatchdogState['env'], ...args: string[]): Promise<string> {
  const { dispatch } = await import('../framework/dispatch.js')
  if (await mayBlock(env)) return ''
  let printed = ''
  const out = (text: string) => {
    printed += text
  }
  await dispatch(args, { out, err: () => undefined, env, color: false, signal: new AbortController().signal })
  return printed
}
