/** Finds Python, and starts this folder's scripts with the Python client on their path. */
import { type ChildProcessByStdio, spawn, spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { homedir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import type { Readable, Writable } from 'node:stream'
import { fileURLToPath } from 'node:url'
import { killAtExit } from '../system/chaos/exit-hooks.js'

export type Child = ChildProcessByStdio<Writable, Readable, null>

const pathOf = (relative: string): string => fileURLToPath(new URL(`../../../${relative}`, import.meta.url))

export function pythonMissing(): string | false {
  const { status } = spawnSync('python3', ['-c', 'import sys; sys.exit(sys.version_info < (3, 10))'])
  return status === 0 ? false : 'needs python3, version 3.10 or newer'
}

export interface Python {
  readonly program: string
  /** The reason to skip its tests, or false. */
  readonly skip: string | false
  /** Puts the client on its path, and its own programs first on the PATH. */
  readonly env: NodeJS.ProcessEnv
}

/** A Python that `scripts/test-tools-python-NAME.txt` pins. `frameworks` is the newest, with the web frameworks. */
export function pinnedPython(name: 'newest' | 'frameworks' | '3.13'): Python {
  const program = join(homedir(), `.cache/leasehold-python-${name}/bin/python3`)
  return {
    program,
    skip: !existsSync(program) && `needs ${program}: run scripts/install-test-tools.sh`,
    env: { ...clientEnv(), PATH: dirname(program) + delimiter + process.env.PATH },
  }
}

/** The Python on the PATH, which in the test tools is the oldest that the client supports. */
export const defaultPython = (): Python => ({ program: 'python3', skip: pythonMissing(), env: clientEnv() })

const clientEnv = (): NodeJS.ProcessEnv => ({ ...process.env, PYTHONPATH: pathOf('python/src') })

export function startPython(script: string, args: readonly string[] = []): Child {
  const program = ['-B', pathOf(`test/python/${script}`), ...args]
  const child = spawn('python3', program, {
    env: { ...clientEnv(), PYTHONUTF8: '1' },
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  killAtExit(child)
  return child
}
