/** Sets the date of real processes, so that no window ends and no API key expires because of the day that a test runs. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import { type Server, scratch, serving } from '../support/process.js'

const PRELOAD = new URL('../chaos/wall-clock.child.js', import.meta.url)

/** The environment of processes whose wall clock shows `dateMs` now, and runs on. It needs a file in `folder`. */
export function clockAt(dateMs: number, folder: string): Record<string, string> {
  const file = join(folder, 'clock')
  writeFileSync(file, String(dateMs - Date.now()))
  return { NODE_OPTIONS: `--import=${PRELOAD}`, CHAOS_CLOCK_FILE: file }
}

/** Starts an empty server at which no day, week or month ends for hours. */
export function servingAtMidMonth(t: Test, args: readonly string[] = []): Promise<Server> {
  return serving(t, scratch(t), args, clockAt(Date.parse('2026-12-16T08:00:00Z'), scratch(t)))
}
