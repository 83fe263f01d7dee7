/**
 * The process that watchdog.ts starts. It sleeps until `leasehold run` is gone, or silent for longer than the lease lasts,
 * and then ends the command. While `run` is alive and awake, this does nothing.
 */
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { ProcessTree } from './process-tree.js'
import { SHARES } from './supervise.js'
import { type Charge, steadyMs } from './watchdog.js'

/** So long a command may take to tidy up whose `run` was killed. */
const TIDY_MS = 2_000
const LOOK_MS = 50
/** `run` is heard more often. When it is silent for longer, somebody else has to ask whether the lease was ended. */
const SILENT_MS = 6_000
const ASK_MS = 2_500

/** Ended by nobody but `run`: what a whole service or container is sent is the command's business. */
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT', 'SIGUSR1', 'SIGUSR2', 'SIGTSTP'] as const) {
  process.on(signal, () => undefined)
}

let charge: Charge | null = null
let end: NodeJS.Timeout | undefined
let question: NodeJS.Timeout | undefined

const lines = createInterface({ input: process.stdin })
lines.on('line', (line) => {
  const told = { ...charge, ...JSON.parse(line) } as Charge
  charge = told
  if (told.endMs === undefined) return
  clearTimeout(end)
  clearTimeout(question)
  // `run` itself kills earlier, when it is awake.
  end = setTimeout(kill, (told.endMs - steadyMs()) * (1 - SHARES.kill / 2), told)
  question = setTimeout(ask, SILENT_MS, told)
})
lines.on('close', () => {
  clearTimeout(end)
  clearTimeout(question)
  if (charge !== null) void orphaned(charge)
})

function kill(charge: Charge): void {
  new ProcessTree(charge).kill()
}

async function ask(charge: Charge): Promise<void> {
  const { name, token, url, env } = charge
  const answer = JSON.parse((await leasehold(env, 'lease', 'get', name, '--json', '--url', url)) || '{}')
  if (answer.code === 'LEASE_NOT_FOUND' || (answer.token ?? token) !== token) kill(charge)
  else question = setTimeout(ask, ASK_MS, charge)
}

async function orphaned(charge: Charge): Promise<void> {
  const { name, token, url, endMs } = charge
  const family = new ProcessTree(charge)
  // One that was being started just then is marked by now.
  await sleep(LOOK_MS)
  const untilMs = Math.min(endMs, steadyMs() + TIDY_MS)
  if (family.members().length > 0) {
    process.stderr.write(`leasehold: "leasehold run ${name}" was killed: its command is ended, too\n`)
    family.pass('SIGTERM', false)
  }
  while (family.members().length > 0) {
    if (steadyMs() > untilMs) family.kill()
    await sleep(LOOK_MS)
  }
  // What nobody uses any more need not be kept for the rest of its ttl.
  if (charge.release) await leasehold(charge.env, 'lease', 'release', name, '--token', String(token), '--url', url)
}

/** What a command of the command line prints. Loaded only now: mostly, none is ever needed. */
async function leasehold(env: Charge['env'], ...args: string[]): Promise<string> {
  const { dispatch } = await import('../framework/dispatch.js')
  let printed = ''
  const out = (text: string) => {
    printed += text
  }
  await dispatch(args, { out, err: () => undefined, env, color: false, signal: new AbortController().signal })
  return printed
}
