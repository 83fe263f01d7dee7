/**
 * Detects process state that `leasehold run` inherited but Node would not pass to a child: file descriptors above 2
 * (`9>lock`, `<(command)`, a service manager's sockets) and an ignored SIGHUP (nohup).
 */
import { fstatSync, readdirSync, readFileSync, readlinkSync } from 'node:fs'
import type { Env } from '../framework/environment.js'
import { hasDisposition } from './processes.js'

/**
 * Returns a `stdio` option that passes each inherited descriptor under its own number. Call before opening any file.
 */
export function inheritedStdio(): ('inherit' | 'ignore' | number)[] {
  const open = openDescriptors().map((fd) => [fd, tryStat(fd)] as const)
  const inodes = open.map(([, stat]) => stat?.ino)
  // Node's first own descriptor has no file type (epoll, for example). All lower numbers were inherited.
  const firstOwn = open.find(([, stat]) => stat !== null && (stat.mode & 0o170000) === 0)?.[0] ?? 0
  const stdio: ('inherit' | 'ignore' | number)[] = ['inherit', 'inherit', 'inherit']
  for (const [fd, stat] of open) {
    if (fd < 3 || stat === null) continue
    // Node's own pipes have both ends in this process.
    const pipe = stat.isFIFO() && inodes.indexOf(stat.ino) !== inodes.lastIndexOf(stat.ino)
    if (fd >= firstOwn && ((stat.mode & 0o170000) === 0 || pipe)) continue
    while (stdio.length < fd) stdio.push('ignore')
    stdio[fd] = fd
  }
  return stdio
}

function openDescriptors(): number[] {
  try {
    return readdirSync('/dev/fd')
      .map(Number)
      .sort((a, b) => a - b)
  } catch {
    return []
  }
}

function tryStat(fd: number) {
  try {
    return fstatSync(fd)
  } catch {
    return null
  }
}

/**
 * Whether this process was started by nohup. Node resets all signal dispositions before user code runs, so this looks
 * for traces instead: `$_` names nohup, the parent also ignores SIGHUP, or stdin is a write-only /dev/null.
 */
export function startedByNohup(env: Env): boolean {
  return /(^|\/)nohup$/.test(env._ ?? '') || hasDisposition(process.ppid, 'SIGHUP', 'ignores') || isStdinWriteOnlyNull()
}

function isStdinWriteOnlyNull(): boolean {
  try {
    const flags = /^flags:\s*([0-7]+)/m.exec(readFileSync('/proc/self/fdinfo/0', 'utf8'))?.[1]
    return readlinkSync('/proc/self/fd/0') === '/dev/null' && (Number.parseInt(flags ?? '0', 8) & 3) === 1
  } catch {
    return false
  }
}
