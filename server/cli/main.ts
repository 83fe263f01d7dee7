#!/usr/bin/env node
/** The `leasehold` process: its streams, its signals and its exit code around one command. */
import { writeSync } from 'node:fs'
import { isatty } from 'node:tty'
import { EXIT } from './framework/command.js'
import { dispatch } from './framework/dispatch.js'
import { find } from './framework/find-command.js'

const argv = process.argv.slice(2)
const stop = new AbortController()
const { longRunning = false, needsWholeOutput = false } = find(argv)?.command ?? {}
if (!longRunning) {
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => stop.abort())
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    // A reader that has seen enough (`| head`) is no failure; a disk that is full is.
    if (error.code === 'EPIPE' && !needsWholeOutput) process.exit(EXIT.done)
    process.stderr.write(`leasehold: cannot write the result: ${error.message}\n`)
    process.exit(EXIT.refused)
  })
}

let drained: Promise<void> | undefined
function out(text: string | Uint8Array): void | Promise<void> {
  if (process.stdout.write(text)) return
  drained ??= new Promise((resolve) =>
    process.stdout.once('drain', () => {
      drained = undefined
      resolve()
    }),
  )
  return drained
}

/** Not through `process.stderr`: that makes a pipe non-blocking, also for a command that shares it. */
function err(text: string): void {
  try {
    writeSync(2, text)
  } catch {
    // Nobody reads it.
  }
}

process.exitCode = await dispatch(argv, {
  out,
  err,
  env: process.env,
  color: isatty(1) && process.env.NO_COLOR === undefined,
  signal: stop.signal,
})
// Output that nobody reads would keep the process alive.
if (needsWholeOutput && process.exitCode !== EXIT.done) process.exit()
