/**
 * For tests that install for real: the tree as it stands as a repository, its tarballs, empty folders, and tools from the
 * registry, which may be out of reach. All of it is gone with the process's tests.
 */
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { promisify } from 'node:util'
import t, { type Test } from 'tap'
import { WITHOUT_RUNNER } from '../support/without-runner.js'

const ROOT = join(import.meta.dirname, '../../..')
const scratch = mkdtempSync(join(tmpdir(), 'leasehold-installs-'))
t.teardown(() => rmSync(scratch, { recursive: true, force: true, maxRetries: 5 }))

/** As a user's shell: without what the runner of tests, and npm around it, pass on. */
const env = {
  ...Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(NODE_|LEASEHOLD_|npm_|TAP)/.test(name))),
  npm_config_prefer_offline: 'true',
}

/** An empty folder. */
export const emptyFolder = (): string => mkdtempSync(join(scratch, 'folder-'))

/** What a command printed. Throws, with what it said, where it fails. */
export async function run(cwd: string, command: string, ...args: string[]): Promise<string> {
  const [program, ...before] = WITHOUT_RUNNER
  const { stdout } = await promisify(execFile)(program, [...before, command, ...args], { cwd, env, maxBuffer: 2 ** 26 })
  return stdout
}

/** A repository with one commit, the tree as it stands, in which its packages can be built and packed. */
export async function repository(): Promise<string> {
  const folder = emptyFolder()
  const files = await run(ROOT, 'git', 'ls-files', '-z', '--cached', '--others', '--exclude-standard', '--deduplicate')
  const gone = new Set((await run(ROOT, 'git', 'ls-files', '-z', '--deleted')).split('\0'))
  for (const file of files.split('\0')) if (!gone.has(file)) cpSync(join(ROOT, file), join(folder, file))
  await run(folder, 'git', 'init', '--quiet')
  await run(folder, 'git', 'add', '--all')
  const author = ['-c', 'user.name=test', '-c', 'user.email=test@localhost']
  await run(folder, 'git', ...author, 'commit', '--quiet', '--no-gpg-sign', '--message', 'As it stands')
  const modules = join(folder, 'node_modules')
  mkdirSync(join(modules, '@leasehold'), { recursive: true })
  for (const name of readdirSync(join(ROOT, 'node_modules')))
    if (name !== '@leasehold' && name !== '.leasehold')
      symlinkSync(join(ROOT, 'node_modules', name), join(modules, name))
  for (const name of ['protocol', 'server', 'client'])
    symlinkSync(join(folder, name), join(modules, '@leasehold', name))
  return folder
}

/** The path of the tarball that `npm pack` makes. */
export async function pack(repository: string, ...args: string[]): Promise<string> {
  const folder = emptyFolder()
  await run(repository, 'npm', 'pack', '--pack-destination', folder, ...args)
  return join(folder, readdirSync(folder)[0]!)
}

export interface Tools {
  /** Why they are not there; null where they are. */
  readonly why: string | null
  readonly folder: string
  bin(name: string): string
}

/** Packages of the registry in a folder of their own. */
export async function tools(...packages: string[]): Promise<Tools> {
  const folder = emptyFolder()
  writeFileSync(join(folder, 'package.json'), '{}')
  const why = await run(folder, 'npm', 'install', ...packages).then(
    () => null,
    (error: Error) => `${packages.join(', ')} cannot be had: ${error.message.slice(0, 300)}`,
  )
  return { why, folder, bin: (name) => join(folder, 'node_modules', '.bin', name) }
}

/** Starts a server with this command, and resolves with its url and how to end it; `end` gives its exit code. */
export async function serve(t: Test, cwd: string, command: string, ...args: string[]): Promise<Server> {
  const flags = ['serve', '--listen', '127.0.0.1:0', '--data', join(emptyFolder(), 'data'), '--log-format', 'json']
  const [program, ...before] = WITHOUT_RUNNER
  const child = spawn(program, [...before, command, ...args, ...flags], {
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
  throw new Error(`${command} ended before it served`)
}

interface Server {
  readonly url: string
  end(): Promise<unknown>
}

/** Where a package is installed: programs that import and require it take a lease of this server, which then ends well. */
export async function works(t: Test, folder: string, name: string, server: Server, node = process.execPath) {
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
  t.equal(await server.end(), 0, 'the server ends when told to')
}
