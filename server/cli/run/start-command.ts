/**
 * Starts the command of `leasehold run` as a shell would: in the same process group, with the same open files. What cannot be
 * started is found out before a lease is taken, as far as that can be known.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { accessSync, constants, statSync } from 'node:fs'
import { constants as os } from 'node:os'
import { join } from 'node:path'

type Env = Readonly<Record<string, string | undefined>>

/** As shells say it: there is no such command, and it cannot be executed. */
export const UNSTARTED = { notFound: 127, notExecutable: 126 } as const

export class StartError extends Error {
  readonly exitCode: number
  constructor(file: string, code?: string) {
    const missing = code === 'ENOENT'
    super(`${file} cannot be run: ${missing ? 'not found' : 'not executable'}${code === undefined ? '' : ` (${code})`}`)
    this.exitCode = missing ? UNSTARTED.notFound : UNSTARTED.notExecutable
  }
}

/** Throws StartError where the command cannot be found, as execvp(3) looks for it, or is no program. */
export function checkCommand(file: string, env: Env): void {
  if (env.PATH === undefined && !file.includes('/')) return
  const places = file.includes('/') ? [file] : env.PATH!.split(':').map((folder) => join(folder || '.', file))
  const faults = places.map(faultOf)
  if (file !== '' && faults.includes(null)) return
  throw new StartError(file === '' ? '""' : file, faults.find((fault) => fault !== 'ENOENT') ?? 'ENOENT')
}

function faultOf(path: string): string | null {
  try {
    if (!statSync(path).isFile()) return 'EACCES'
    accessSync(path, constants.X_OK)
    return null
  } catch (error) {
    const { code = 'EACCES' } = error as NodeJS.ErrnoException
    return code === 'ENOTDIR' ? 'ENOENT' : code
  }
}

export interface Start {
  readonly command: readonly string[]
  readonly env: Env
  readonly stdio: ('inherit' | 'ignore' | number)[]
  readonly nohup: boolean
}

/**
 * Resolves once it runs. Throws StartError where it does not: its file is being written, the arguments are too long. Where a
 * shell had to be started first, only the ending tells that: neverRan().
 */
export async function startCommand({ command, env, stdio, nohup }: Start): Promise<ChildProcess> {
  const [file = '', ...args] = [...prelude(env, nohup), ...command]
  try {
    const child = spawn(file, args, { stdio, env: { ...env } })
    if (child.pid !== undefined) return child
    throw await new Promise((resolve) => child.once('error', resolve))
  } catch (error) {
    throw new StartError(command[0]!, (error as NodeJS.ErrnoException).code ?? String(error))
  }
}

/** Of this signal a shell ends that could not become the command. No program ends of it by itself. */
const STUCK = 'SIGVTALRM'

/** What has to be set from within the process that becomes the command: a shell does it, and then makes way. */
function prelude(env: Env, nohup: boolean): string[] {
  const steps = nohup ? ["trap '' HUP"] : []
  // A service manager hands over sockets, and wants signs of life, by process id.
  for (const name of ['LISTEN_PID', 'WATCHDOG_PID']) {
    if (env[name] === String(process.pid)) steps.push(`export ${name}=$$`)
  }
  if (steps.length === 0) return []
  // Its exit code could be the command's own. bash forgets the trap at `exec`, unless it goes on after one that failed.
  const told = `trap 'kill -s ${STUCK.slice(3)} $$' EXIT; shopt -s execfail 2>/dev/null`
  return ['/bin/sh', '-c', `${steps.join('; ')}; ${told}; exec "$0" "$@"`]
}

/** How a command ended. */
export interface Ending {
  /** As shells give it: 128 + n where signal n ended it. */
  readonly code: number
  readonly signal: NodeJS.Signals | null
}

/** The command could not be started; its shell has said why on stderr. */
export const neverRan = ({ signal }: Ending): boolean => signal === STUCK

export function ended(child: ChildProcess): Promise<Ending> {
  return new Promise((resolve) => {
    child.once('exit', (code, signal) => resolve({ code: code ?? codeOf(signal ?? 'SIGKILL'), signal }))
  })
}

export function codeOf(signal: NodeJS.Signals): number {
  return 128 + os.signals[signal]
}

/** These leave a core behind, which would be this process's own, in the place of the command's. */
const CORE: ReadonlySet<NodeJS.Signals> = new Set([
  'SIGQUIT',
  'SIGILL',
  'SIGTRAP',
  'SIGABRT',
  'SIGBUS',
  'SIGFPE',
  'SIGSEGV',
  'SIGXCPU',
  'SIGXFSZ',
  'SIGSYS',
])

/**
 * Ends this process as its command ended: of the same signal, by which a shell knows that a loop shall end. Returns, with the
 * exit code that says the same, where that cannot be.
 */
export async function endLike({ code, signal }: Ending): Promise<number> {
  if (signal === null || CORE.has(signal)) return code
  // Node ignores some, until somebody has listened.
  if (signal !== 'SIGKILL') process.once(signal, () => undefined).removeAllListeners(signal)
  process.kill(process.pid, signal)
  // The first process of a container does not end of its own signals.
  await new Promise((resolve) => setTimeout(resolve, 50))
  return code
}
