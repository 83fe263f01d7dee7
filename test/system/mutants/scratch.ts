/**
 * A scratch copy of the repository. Sources are copied and packages are linked, except the workspaces, which resolve to
 * the copy so that its tests run its code. It never writes to the original.
 */
import { spawn } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import type { Places } from './place.js'
import { placesIn } from './place.js'
import type { TestResult, Workspace } from './runner.js'

const EXCLUDED = new Set(['node_modules', 'dist', '.git', '.tap', 'data', 'results'])
/** It only catches a hang: the first build takes minutes on a busy machine. */
const BUILD_LIMIT_MS = 600_000
const OUTPUT_CHARS_MAX = 20_000
/** Enough cases to catch every mutant, a fixed seed and no time budget, so that a verdict is reproducible. */
const SEEDS = { TEST_SIM_SEEDS: '216', TEST_SEED: '1', TEST_UNTIL_MS: undefined }
const WORKSPACES = ['protocol', 'server', 'client', 'console']

export type Effort = 'quick' | 'full'

/** Runs Node to completion, and kills its whole process group on timeout, or when this process exits. */
export function run(
  cwd: string,
  args: readonly string[],
  timeLimitMs: number,
  effort: Effort = 'full',
): Promise<{ code: number | null; output: string; timedOut: boolean }> {
  return new Promise((resolve, reject) => {
    // Overrides tap's default timeout of 30 s.
    const env = { ...process.env, ...SEEDS, TEST_EFFORT: effort, TAP_TIMEOUT: String(timeLimitMs / 1_000) }
    const child = spawn(process.execPath, args, { cwd, env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] })
    let output = ''
    let timedOut = false
    const keep = (chunk: Buffer) => {
      if (output.length < OUTPUT_CHARS_MAX) output += chunk.toString()
    }
    child.stdout.on('data', keep)
    child.stderr.on('data', keep)
    const killGroup = () => {
      try {
        process.kill(-child.pid!, 'SIGKILL')
      } catch {
        // It has already exited.
      }
    }
    const timer = setTimeout(() => {
      timedOut = true
      killGroup()
    }, timeLimitMs)
    // Before the scratch copy is removed, because a compiler would keep writing to it.
    process.prependListener('exit', killGroup)
    child.once('error', reject)
    child.once('close', (code) => {
      clearTimeout(timer)
      process.off('exit', killGroup)
      killGroup()
      resolve({ code, output, timedOut })
    })
  })
}

export class Scratch implements Workspace {
  readonly directory = mkdtempSync(join(tmpdir(), 'leasehold-mutants-'))
  readonly places: Places
  readonly #effort: Effort

  constructor(root: string, effort: Effort = 'full') {
    this.#effort = effort
    cpSync(root, this.directory, { recursive: true, filter: (path) => path === root || !EXCLUDED.has(basename(path)) })
    this.places = placesIn(this.directory)
    const packages = join(root, 'node_modules')
    const links = join(this.directory, 'node_modules')
    mkdirSync(join(links, '@leasehold'), { recursive: true })
    for (const name of readdirSync(packages)) {
      if (name !== '@leasehold') symlinkSync(join(packages, name), join(links, name))
    }
    for (const name of WORKSPACES) symlinkSync(join(this.directory, name), join(links, '@leasehold', name))
  }

  write(file: string, text: string): void {
    writeFileSync(join(this.directory, file), text)
  }

  async build(): Promise<string | null> {
    const compile = ['node_modules/typescript/bin/tsc', '-b']
    const { code, output, timedOut } = await run(this.directory, compile, BUILD_LIMIT_MS)
    if (timedOut) return `the compiler did not finish within ${BUILD_LIMIT_MS / 1_000} s`
    return code === 0 ? null : output || `the compiler ended with ${code}`
  }

  async test(file: string, timeLimitMs: number): Promise<TestResult> {
    const { code, output, timedOut } = await run(
      this.directory,
      ['--enable-source-maps', file],
      timeLimitMs,
      this.#effort,
    )
    return { outcome: timedOut ? 'timed out' : code === 0 ? 'passed' : 'failed', output }
  }

  close(): void {
    rmSync(this.directory, { recursive: true, force: true, maxRetries: 5 })
  }
}
