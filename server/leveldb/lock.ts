/**
 * Detects from /proc/locks whether a process holds LevelDB's lock. LevelDB reports that only on open, after the tables
 * have been verified, so a directory in use could be reported as corrupt while its owner rewrites them. The check is
 * advisory: if it finds nothing (not Linux, or the device is listed under another number), LevelDB's lock decides.
 */
import { readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'

export async function isLocked(path: string): Promise<boolean> {
  try {
    const { dev, ino } = await stat(join(path, 'LOCK'), { bigint: true })
    return hasWriteLock(await readFile('/proc/locks', 'utf8'), dev, ino)
  } catch {
    return false
  }
}

/** Parses proc(5) lines such as `1: POSIX  ADVISORY  WRITE 17394 fe:00:2213034 0 EOF`. Waiters are marked `->`. */
function hasWriteLock(locks: string, dev: bigint, ino: bigint): boolean {
  const major = ((dev >> 8n) & 0xfffn) | ((dev >> 32n) & ~0xfffn)
  const minor = (dev & 0xffn) | ((dev >> 12n) & ~0xffn)
  const file = ` ${twoDigits(major)}:${twoDigits(minor)}:${ino} `
  return locks.split('\n').some((line) => line.includes(file) && line.includes(' WRITE ') && !line.includes('->'))
}

const twoDigits = (number: bigint) => number.toString(16).padStart(2, '0')
