/**
 * Fixtures for tests that run real installs: a git snapshot of the working tree, its tarballs, empty folders, and tools
 * from the registry, which may be unreachable. Everything is deleted when the test file ends.
 */
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { promisify } from 'node:util'
import { processTest, type Test } from '#tap'
import { stepsOfPage } from '../docs/tour/pages.js'

const ROOT = join(import.meta.dirname, '../../..')
const WORKSPACES = ['protocol', 'server', 'client', 'console']
const scratch = mkdtempSync(join(tmpdir(), 'leasehold-installs-'))
processTest.teardown(() => rmSync(scratch, { recursive: true, force: true, maxRetries: 5 }))

/** The environment of a user's shell, without the variables that the test runner and npm set. */
const env = {
  ...Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(NODE_|LEASEHOLD_|npm_|TAP)/.test(name))),
  NODE_EXTRA_CA_CERTS: process.env.NODE_EXTRA_CA_CERTS,
  npm_config_prefer_offline: 'true',
  DENO_NO_UPDATE_CHECK: '1',
  NO_COLOR: '1',
  // Pins indirect dependencies too. Advance it to install a version that was published later.
  npm_config_before: '2027-01-08T18:00:00Z',
}

export const emptyFolder = (): string => mkdtempSync(join(scratch, 'folder-'))

/** Runs a command and returns its stdout. If it fails, the error includes its output. */
export async function run(cwd: string, command: string, ...args: string[]): Promise<string> {
  const { stdout } = await promisify(execFile)(command, args, {
    cwd,
    env,
    maxBuffer: 2 ** 26,
  })
  return stdout
}

/** Copies the working tree into a new git repository with one commit, ready to be built and packed. */
export async function repository(): Promise<string> {
  const folder = emptyFolder()
  const files = await run(ROOT, 'git', 'ls-files', '-z', '--cached', '--others', '--exclude-standard', '--deduplicate')
  const deleted = new Set((await run(ROOT, 'git', 'ls-files', '-z', '--deleted')).split('\0'))
  for (const file of files.split('\0')) if (!deleted.has(file)) cpSync(join(ROOT, file), join(folder, file))
  await run(folder, 'git', 'init', '--quiet')
  await run(folder, 'git', 'add', '--all')
  const author = ['-c', 'user.name=test', '-c', 'user.email=test@localhost']
  await run(folder, 'git', ...author, 'commit', '--quiet', '--no-gpg-sign', '--message', 'Snapshot')
  const modules = join(folder, 'node_modules')
  mkdirSync(join(modules, '@leasehold'), { recursive: true })
  for (const name of readdirSync(join(ROOT, 'node_modules')))
    if (name !== '@leasehold' && name !== '.leasehold')
      symlinkSync(join(ROOT, 'node_modules', name), join(modules, name))
  for (const name of WORKSPACES) symlinkSync(join(folder, name), join(modules, '@leasehold', name))
  return folder
}

/** Like `repository`, with the compiler's output, which saves a full compilation. */
export async function compiledRepository(): Promise<string> {
  const folder = await repository()
  for (const name of WORKSPACES) cpSync(join(ROOT, name, 'dist'), join(folder, name, 'dist'), { recursive: true })
  return folder
}

/** Runs `npm pack` and returns the path of the tarball. */
export async function pack(repository: string, ...args: string[]): Promise<string> {
  const folder = emptyFolder()
  await run(repository, 'npm', 'pack', '--pack-destination', folder, ...args)
  return join(folder, readdirSync(folder)[0]!)
}

export interface Tools {
  /** Why the install failed, or null if it succeeded. */
  readonly why: string | null
  readonly folder: string
  bin(name: string): string
}

/** Installs packages from the registry into a new folder. */
export async function tools(...packages: string[]): Promise<Tools> {
  const folder = emptyFolder()
  writeFileSync(join(folder, 'package.json'), '{}')
  const why = await run(folder, 'npm', 'install', ...packages).then(
    () => null,
    (error: Error) => `${packages.join(', ')} could not be installed: ${error.message.slice(0, 300)}`,
  )
  return { why, folder, bin: (name) => join(folder, 'node_modules', '.bin', name) }
}

/** Starts a server with `command`. The result's `end` sends SIGTERM and resolves with the exit code. */
export function serve(t: Test, cwd: string, ...command: string[]): Promise<Server> {
  return serveWith(t, cwd, command, [])
}

/** Like `serve`, with more flags. */
export async function serveWith(
  t: Test,
  cwd: string,
  command: readonly string[],
  more: readonly string[],
): Promise<Server> {
  const flags = ['serve', '--listen', '127.0.0.1:0', '--data', join(emptyFolder(), 'data'), '--log-format', 'json']
  const [program, ...args] = [...command, ...flags, ...more]
  const child = spawn(program!, args, {
    cwd,
    env,
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const exited = once(child, 'exit')
  for await (const line of createInterface({ input: child.stdout })) {
    const { url, pid } = JSON.parse(line) as { url?: string; pid?: number }
    if (url === undefined || pid === undefined) continue
    child.stdout.resume()
    t.teardown(() => child.exitCode ?? child.kill('SIGKILL'))
    const end = async (): Promise<unknown> => {
      process.kill(pid, 'SIGTERM')
      return (await exited)[0]
    }
    return { url, end }
  }
  throw new Error(`${command[0]} exited before it started serving`)
}

interface Server {
  readonly url: string
  end(): Promise<unknown>
}

/** Runs the README's example against a new server, and compares its output, apart from the fencing token. */
export async function assertExampleRuns(
  t: Test,
  folder: string,
  url: string,
  runtime: readonly string[],
): Promise<void> {
  const textOf = (wanted: string): string => stepsOfPage('README.md').find(({ kind }) => kind === wanted)!.text
  const masked = (output: string): string => output.replace(/token \d{16}\n/, 'token N\n')
  writeFileSync(join(folder, 'example.mjs'), textOf('file'))
  const output = await run(folder, 'env', `LEASEHOLD_URL=${url}`, ...runtime, 'example.mjs')
  t.equal(masked(output), masked(`${textOf('output')}\n`))
}

/** Checks that an ESM and a CommonJS program in `folder` can take a lease, and that the server then exits cleanly. */
export async function assertInstallWorks(
  t: Test,
  folder: string,
  name: string,
  server: Server,
  node = process.execPath,
) {
  const body = `
    const client = createClient({ endpoints: ['${server.url}'], name: 'installed' })
    client.acquire('jobs', { ttl: '10s', wait: '10s' }).then(async (lease) => {
      await lease.release()
      await client.close()
      console.log('released')
    })`
  writeFileSync(join(folder, 'imports.mjs'), `import { createClient } from '${name}'${body}`)
  writeFileSync(join(folder, 'requires.cjs'), `const { createClient } = require('${name}')${body}`)
  for (const program of ['imports.mjs', 'requires.cjs'])
    t.equal(await run(folder, node, program), 'released\n', program)
  t.equal(await server.end(), 0, 'the server exits with 0 on SIGTERM')
}
