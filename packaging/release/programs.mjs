/** Runs the programs that a release needs. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { basename, dirname } from 'node:path'

/** Aborting it ends the running program, and fails its step. */
export const interruption = new AbortController()

/**
 * Runs a program, and returns its stdout. If it fails, the error includes its output.
 * @param {string} cwd
 * @param {string} program
 * @param {string[]} args
 */
export async function run(cwd, program, ...args) {
  const child = spawn(program, args, { cwd, stdio: ['ignore', 'pipe', 'pipe'], signal: interruption.signal })
  const output = [child.stdout, child.stderr].map(async (stream) => Buffer.concat(await stream.toArray()).toString())
  const [code, signal] = await once(child, 'close')
  const [stdout = '', stderr = ''] = await Promise.all(output)
  if (code === 0) return stdout
  throw new Error(`"${[program, ...args].join(' ')}" ended with ${signal ?? `exit code ${code}`}\n${stdout}${stderr}`)
}

/**
 * Archives a folder under its name. If root unpacks it, root owns it, and a service's user can read it.
 * @param {string} folder
 * @param {string} archive
 */
export async function createArchive(folder, archive) {
  await run(folder, 'chmod', '-R', 'u+w,go=rX', '.')
  const isBsd = (await run(folder, 'tar', '--version')).startsWith('bsdtar')
  const flags = isBsd ? ['--uid=0', '--gid=0', '--no-mac-metadata', '--no-xattrs'] : ['--owner=0', '--group=0']
  await run(dirname(folder), 'tar', '-czf', archive, '--numeric-owner', ...flags, basename(folder))
}
