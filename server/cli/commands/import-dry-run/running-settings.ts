/**
 * Reads the settings of a running server from its command line, environment and `--config` file. No release has an API
 * for them, so this uses /proc, which needs Linux, the server's user and its process namespace.
 */
import { readFile, readlink, stat } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { OWNER_FILE } from '../../../storage/index.js'
import { type Command, type Setting, UsageError } from '../../framework/command.js'
import { resolveSettings } from '../../framework/settings.js'

/** The settings of one `serve` command. */
export interface ServeInvocation {
  readonly settings: Readonly<Record<string, Setting>>
  /** What its relative paths are relative to. */
  readonly cwd: string
}

const NOT_VISIBLE = "they are visible only on Linux, to the server's user, and in its container"

/** Returns the settings of the server on `dataPath`, or why they are unknown. The reason quotes no setting. */
export async function readRunningSettings(serve: Command, dataPath: string): Promise<ServeInvocation | string> {
  try {
    const owner = await stat(join(dataPath, OWNER_FILE))
    const pid = Number.parseInt(await readFile(join(dataPath, OWNER_FILE), 'utf8'), 10)
    const { argv, env, cwd } = await readProcess(pid)
    if (pid === process.pid || !argv.includes('serve')) return NOT_VISIBLE
    if (argv.some((word) => word.startsWith('--env-file'))) return 'Node.js loaded them from --env-file'
    const args = argv.slice(argv.indexOf('serve') + 1)
    const read = (configurable: boolean, ...more: string[]) =>
      resolveSettings({ ...serve, configurable, validate: () => [] }, [...args, ...more], ownVariables(serve, env))
    let { settings } = read(false)
    if (typeof settings.config === 'string') {
      const path = resolve(cwd, settings.config)
      // The server wrote the owner file when it started.
      if ((await stat(path)).ctimeMs > owner.mtimeMs) return 'its --config file has changed since it started'
      settings = read(true, '--config', path).settings
    }
    // In another container, the same process ID may belong to another server.
    const { dev, ino } = await stat(resolve(cwd, String(settings.data), OWNER_FILE))
    return dev === owner.dev && ino === owner.ino ? { settings, cwd } : NOT_VISIBLE
  } catch (error) {
    if (error instanceof UsageError) return 'this version rejects one of them'
    if ((error as NodeJS.ErrnoException).syscall === undefined) throw error
    return NOT_VISIBLE
  }
}

async function readProcess(pid: number): Promise<{ argv: string[]; env: string[]; cwd: string }> {
  const list = async (name: string): Promise<string[]> =>
    (await readFile(`/proc/${pid}/${name}`, 'utf8')).split('\0').slice(0, -1)
  return { argv: await list('cmdline'), env: await list('environ'), cwd: await readlink(`/proc/${pid}/cwd`) }
}

/** Keeps only the variables of `serve`, none of which is a secret. */
function ownVariables({ flags }: Command, entries: readonly string[]): Record<string, string> {
  const names = new Set(Object.values(flags).map(({ env }) => env))
  return Object.fromEntries(entries.map((entry) => entry.split(/=(.*)/s, 2)).filter(([name]) => names.has(name)))
}
