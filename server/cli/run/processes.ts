/**
 * Read-only access to the process table. On Linux it reads /proc; elsewhere `ps` provides only parents and groups.
 * Processes that exit during a scan are omitted.
 */
import { execFileSync } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { constants } from 'node:os'

export interface Process {
  readonly pid: number
  readonly parent: number
  readonly group: number
  /** 0 if unknown. */
  readonly session: number
  /** Start time in ticks since boot, or 0 if unknown. Distinguishes processes that reuse a PID. */
  readonly started: number
}

const LINUX = process.platform === 'linux'

/** Lists all processes except zombies. Returns an empty list if the process table is unavailable. */
export function processes(): Process[] {
  try {
    if (!LINUX) return listed(execFileSync('ps', ['-A', '-o', 'pid=,ppid=,pgid=,stat='], { encoding: 'utf8' }))
    return readdirSync('/proc').flatMap((entry) => (/^\d/.test(entry) ? (processOf(Number(entry)) ?? []) : []))
  } catch {
    return []
  }
}

/** Returns null if the process has exited or cannot be inspected. */
export function processOf(pid: number): Process | null {
  if (!LINUX) return processes().find((one) => one.pid === pid) ?? null
  const stat = read(pid, 'stat')
  if (stat === null) return null
  // The command name is in parentheses, and may itself contain parentheses.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  if (fields[0] === 'Z' || fields[0] === 'X') return null
  const [parent = 0, group = 0, session = 0] = fields.slice(1, 4).map(Number)
  return { pid, parent, group, session, started: Number(fields[19]) }
}

/** Parses the output of `ps`, skipping zombies. */
export function listed(text: string): Process[] {
  return text.split('\n').flatMap((line) => {
    const [pid = '', parent, group, state = 'Z'] = line.trim().split(/\s+/)
    if (state.startsWith('Z')) return []
    return { pid: Number(pid), parent: Number(parent), group: Number(group), session: 0, started: 0 }
  })
}

/** Whether the process was started with `mark` in its environment. False if unknown. */
export function carries(pid: number, mark: string): boolean {
  return read(pid, 'environ')?.includes(mark) ?? false
}

/** Whether the process ignores or handles the signal. False if unknown. */
export function treats(pid: number, signal: NodeJS.Signals, how: 'ignores' | 'handles'): boolean {
  const field = how === 'ignores' ? /^SigIgn:\s*([0-9a-f]+)/m : /^SigCgt:\s*([0-9a-f]+)/m
  const mask = field.exec(read(pid, 'status') ?? '')?.[1] ?? '0'
  return ((BigInt(`0x${mask}`) >> BigInt(constants.signals[signal] - 1)) & 1n) === 1n
}

function read(pid: number, what: 'stat' | 'status' | 'environ'): string | null {
  if (!LINUX) return null
  try {
    return readFileSync(`/proc/${pid}/${what}`, 'latin1')
  } catch {
    return null
  }
}
