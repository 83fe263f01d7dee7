/**
 * How many connections a member takes, by how many files the system lets it have open: each connection is one. Must always leave some for the
 * data, since a member that can open no file there has to end.
 */
import { readFileSync } from 'node:fs'
import { HTTP_LIMITS } from '../http/limits.js'

/** For tables of the volume, other members, and what Node opens by itself. */
const OWN_FILES = 2_048

/** What the system says of this process; null where it says nothing. */
export function openFilesMax(): number | null {
  try {
    const found = /^Max open files\s+(\d+)/m.exec(readFileSync('/proc/self/limits', 'latin1'))
    return found === null ? null : Number(found[1])
  } catch {
    return null
  }
}

/** Where there are few files, the data keeps half of them. */
export function connectionLimits(files: number | null) {
  const { connectionsMax, connectionsOverMax } = HTTP_LIMITS
  if (files === null) return { connectionsMax, connectionsOverMax }
  const all = Math.floor(Math.max(files - OWN_FILES, files / 2))
  const over = Math.min(connectionsOverMax, Math.ceil(all / 8))
  return { connectionsMax: Math.min(connectionsMax, all - over), connectionsOverMax: over }
}
