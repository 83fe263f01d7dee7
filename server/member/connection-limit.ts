/**
 * Derives the client connection limit from the open-file limit. Descriptors must always remain for storage, because a
 * member that cannot open a data file has to exit.
 */
import { readFileSync } from 'node:fs'
import { HTTP_LIMITS } from '../api/http/limits.js'

/** Descriptors reserved for LevelDB tables, peer connections and Node itself. */
const RESERVED_FILES = 2_048

/** The soft open-file limit of this process, or null if the system does not report it. */
export function openFilesMax(): number | null {
  try {
    const found = /^Max open files\s+(\d+)/m.exec(readFileSync('/proc/self/limits', 'latin1'))
    return found === null ? null : Number(found[1])
  } catch {
    return null
  }
}

/** With a low file limit, half of the descriptors are reserved. */
export function connectionLimits(files: number | null) {
  const { connectionsMax, connectionsOverMax } = HTTP_LIMITS
  if (files === null) return { connectionsMax, connectionsOverMax }
  const all = Math.floor(Math.max(files - RESERVED_FILES, files / 2))
  const over = Math.min(connectionsOverMax, Math.ceil(all / 8))
  return { connectionsMax: Math.min(connectionsMax, all - over), connectionsOverMax: over }
}
