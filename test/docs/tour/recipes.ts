/** A Python project made of the files that the frameworks guide prints, with a server of its own. */
import { spawn } from 'node:child_process'
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import type { Test } from '#tap'
import { scratch } from '../../support/process.js'
import { ProcessCluster } from '../../support/process-cluster.js'
import { waitFor } from '../../support/until.js'
import { atExit } from '../../system/chaos/exit-hooks.js'
import { blocksOf } from './blocks.js'
import { ROOT } from './pages.js'
import type { Program } from './programs.js'

/** What every test's `work.py` starts with. `step` logs its start and end, and waits while the file `hold` exists. */
export const STEP = `
import os, time

def emit(event):
    os.write(1, f"{event} in {os.getpid()}\\n".encode())

def step(name):
    emit(f"{name} began")
    if os.path.exists("hold"):
        emit(f"{name} is held")
    while os.path.exists("hold"):
        time.sleep(0.02)
    emit(f"{name} ended")
`

export const countOf = (program: Program, text: string): number => program.output().split(text).length - 1

/** The runner's summary has room for about this many lines. The job's log has the whole output. */
const TAIL_LINES = 20

/** Like `waitFor`, but a failure shows whether each program still runs, and the end of its output. */
async function waitForPrograms<T>(programs: readonly Program[], condition: string, probe: () => T | Promise<T>) {
  try {
    return await waitFor(condition, probe)
  } catch (error) {
    const count = Math.floor(TAIL_LINES / programs.length)
    const lines = programs.flatMap(({ child, output }) => {
      const status = child.exitCode ?? child.signalCode
      const state = status === null ? 'still runs' : `has exited with ${status}`
      const command = child.spawnargs.join(' ').split('\n')[0]
      return [`${command} ${state}:`, ...output().split('\n').filter(Boolean).slice(-count)]
    })
    throw Object.assign(error as Error, { output: lines.join('\n') })
  }
}

export const untilPrinted = (program: Program, text: string, times = 1): Promise<true> =>
  waitForPrograms([program], `"${text}" has been printed ${times}x`, () => countOf(program, text) >= times)

export async function exitOf(program: Program): Promise<number | string | null> {
  const { child } = program
  await waitForPrograms([program], 'the program exits', () => child.exitCode !== null || child.signalCode !== null)
  await waitForPrograms([program], 'its output ends', () => child.stdout!.readableEnded && child.stderr!.readableEnded)
  return child.exitCode ?? child.signalCode
}

export class Project {
  readonly folder: string
  readonly cluster: ProcessCluster
  readonly #t: Test
  readonly #programs: Program[] = []

  private constructor(t: Test) {
    this.#t = t
    this.folder = scratch(t)
    this.cluster = new ProcessCluster(t)
  }

  /** The guide's only edit is a TTL that outlasts the test, so a lease that becomes free has been released. */
  static async create(t: Test, files: Record<string, string>): Promise<Project> {
    const project = new Project(t)
    for (const { text } of blocksOf(readFileSync(join(ROOT, 'examples/python-frameworks.md'), 'utf8')))
      project.write(/^# (\S+)\n/.exec(text)![1]!, text.replaceAll('ttl="10s"', 'ttl="1h"'))
    for (const [name, text] of Object.entries(files)) project.write(name, text)
    await project.cluster.plan('n1')
    project.cluster.startAlone('n1')
    await project.cluster.settled('n1')
    return project
  }

  get url(): string {
    return this.cluster.url('n1')
  }

  write(name: string, text = ''): void {
    mkdirSync(dirname(join(this.folder, name)), { recursive: true })
    writeFileSync(join(this.folder, name), text)
  }

  remove(name: string): void {
    rmSync(join(this.folder, name))
  }

  /** Runs `python3 ARGS` until the test ends, in a process group that includes its workers. */
  python(args: readonly string[], variables: Record<string, string> = {}): Program {
    const PYTHONPATH = `${join(ROOT, 'python/src')}:${this.folder}`
    const env = { PATH: process.env.PATH, PYTHONPATH, LEASEHOLD_URL: this.url, ...variables }
    const child = spawn('python3', ['-B', '-u', ...args], { cwd: this.folder, env, detached: true })
    let output = ''
    let isOpen = true
    const kill = () => isOpen && process.kill(-child.pid!, 'SIGKILL')
    const cancel = atExit(kill)
    child.once('close', () => {
      isOpen = false
      cancel()
    })
    for (const stream of [child.stdout, child.stderr]) {
      stream.setEncoding('utf8').on('data', (text: string) => {
        output += text
      })
    }
    this.#t.teardown(async () => {
      if (!this.#t.passing()) console.error(`output of ${args.join(' ')}:\n${output}`)
      if (child.exitCode === null && child.signalCode === null) kill()
      await waitFor('its workers have exited', () => !isOpen)
    })
    const program = { child, output: () => output }
    this.#programs.push(program)
    return program
  }

  /** A failure shows the end of every program's output. */
  readonly waitFor: typeof waitFor = (condition, probe) => waitForPrograms(this.#programs, condition, probe)

  /** The process id of each holder of the lease. */
  async holders(name: string): Promise<number[]> {
    const response = await fetch(`${this.url}/v1/leases/${encodeURIComponent(name)}`)
    const body = (await response.json()) as { code?: string; holders: { holder: string }[] }
    return body.code === 'LEASE_NOT_FOUND' ? [] : body.holders.map(({ holder }) => Number(holder.split(':').at(-1)))
  }
}
