/**
 * Runs the examples of the documentation as a reader would, in a scratch folder. Only the ports are changed.
 *
 * - `sh` blocks run in one shell; those marked `server` run in a second one.
 * - A `js` block is saved under the file name in its first line.
 * - A `text` block is the expected output of the block before it. For a server, it may be a subset of the lines.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import t, { type Test } from 'tap'
import { freePorts } from '#bench/system/ports.js'
import { WITHOUT_RUNNER } from '../support/without-runner.js'
import { type Block, blocksOf, normalize } from './blocks.js'
import { Terminal } from './terminal.js'

const ROOT = fileURLToPath(new URL('../../../', import.meta.url))
const SERVING_MS_MAX = 120_000
const EXIT_MS_MAX = 120_000

/** The ports that examples use: the default port, and the following ones that `leasehold dev` takes. */
const PORTS = Array.from({ length: 6 }, (_, at) => 7_420 + at)

interface Running {
  readonly process: ChildProcess
  output(): string
}

const ended = ({ process: { exitCode, signalCode } }: Running): boolean => exitCode !== null || signalCode !== null

/** Waits for the shell of a server that an example has killed. */
async function exitOf(running: Running): Promise<void> {
  await once(running.process, 'exit', { signal: AbortSignal.timeout(EXIT_MS_MAX) }).catch((cause: unknown) => {
    throw new Error(`the server that was killed still runs: ${running.output()}`, { cause })
  })
}

/** Kills the server's process group. */
async function kill(running: Running): Promise<void> {
  if (ended(running)) return
  const closed = once(running.process, 'close')
  process.kill(-running.process.pid!, 'SIGKILL')
  await closed
}

/** Runs `npm start` or `leasehold dev`, and resolves once every member serves. */
async function startServer(block: Block, text: string, cwd: string, env: NodeJS.ProcessEnv): Promise<Running> {
  const [program, ...before] = WITHOUT_RUNNER
  const server = spawn(program, [...before, 'bash', '-c', text], {
    cwd,
    env,
    stdio: ['ignore', 'pipe', 'pipe'],
    detached: true,
  })
  let output = ''
  const serving = new Promise<void>((resolve, reject) => {
    const take = (some: string) => {
      output += some
      if (/"serving"|all members serve/.test(output)) resolve()
    }
    server.stdout.setEncoding('utf8').on('data', take)
    server.stderr.setEncoding('utf8').on('data', take)
    server.once('close', () => reject(new Error(`the server of line ${block.line} ended: ${output}`)))
    setTimeout(
      () => reject(new Error(`the server of line ${block.line} does not serve: ${output}`)),
      SERVING_MS_MAX,
    ).unref()
  })
  const running = { process: server, output: () => output }
  await serving.catch(async (error: Error) => {
    await kill(running)
    throw error
  })
  return running
}

/** Returns the reason to skip the examples that create certificates, or false if they can run. */
function opensslMissing(): string | false {
  const { stdout } = spawnSync('openssl', ['version'], { encoding: 'utf8' })
  return /^OpenSSL ([3-9]|\d\d)\./.test(stdout ?? '') ? false : 'needs OpenSSL 3'
}

/** Registers one test for each section. */
export function walkAll(chapters: readonly (readonly [file: string, chapter: string])[]): void {
  t.setTimeout(600_000)
  for (const [file, chapter] of chapters) {
    const skip = file === 'docs/security.md' && opensslMissing()
    t.test(`the examples in ${file}, "${chapter}", work`, { skip }, (t) => walk(t, file, chapter))
  }
}

async function walk(t: Test, file: string, chapter: string): Promise<void> {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-tour-'))
  t.teardown(() => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }))
  for (const name of ['node_modules', 'server', 'client', 'protocol']) symlinkSync(join(ROOT, name), join(folder, name))
  // With `bin` in the manifest, npx looks for this package in node_modules, which fails with these symlinks.
  const { bin: _, ...manifest } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'))
  writeFileSync(join(folder, 'package.json'), JSON.stringify(manifest))
  const port = (await freePorts(PORTS.length))[0]!
  const withPorts = (text: string) =>
    PORTS.reduce((all, one, at) => all.replaceAll(`127.0.0.1:${one}`, `127.0.0.1:${port + at}`), text).replaceAll(
      'leasehold dev',
      `leasehold dev --port ${port}`,
    )
  const env = {
    ...Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(LEASEHOLD_|npm_|TAP)/.test(name))),
    LEASEHOLD_LISTEN: `127.0.0.1:${port}`,
    LEASEHOLD_URL: `http://127.0.0.1:${port}`,
    USER: 'you',
  }
  const terminal = new Terminal(folder, env)
  t.teardown(() => terminal.close())
  let server: Running | null = null
  t.teardown(async () => {
    if (server !== null) await kill(server)
  })

  const blocks = blocksOf(readFileSync(join(ROOT, file), 'utf8'), chapter)
  let printed: () => string = () => ''
  let partly = false
  for (const block of blocks) {
    const at = `${file}:${block.line}`
    if (block.language === 'text' && partly) {
      const output = new Set(normalize(printed()).split('\n'))
      for (const line of normalize(block.text).split('\n')) t.ok(output.has(line), `${at} said: ${line}`)
    } else if (block.language === 'text')
      t.equal(normalize(printed()), normalize(block.text), `${at} printed what it shows`)
    else if (block.language === 'js') {
      const name = /^\/\/ (\S+\.mjs)\n/.exec(block.text)?.[1]
      if (name === undefined) throw new Error(`${at}: a program begins with // and its file name`)
      writeFileSync(join(folder, name), withPorts(block.text))
    } else if (block.language === 'sh' && block.note === 'server') {
      if (server !== null && !ended(server)) await exitOf(server)
      server = await startServer(block, withPorts(block.text), folder, env)
      printed = server.output
      partly = true
      t.pass(`${at} serves`)
    } else if (block.language === 'sh') {
      const { output, code } = await terminal.run(withPorts(block.text))
      printed = () => output
      partly = false
      t.equal(code, 0, `${at} exits 0`)
      if (code !== 0) t.comment(output)
    } else throw new Error(`${at}: what is a block of "${block.language}"?`)
  }
  t.ok(blocks.length > 5)
}
