/** The child process of one member of a local cluster. Forwards its output line by line. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { readable } from '../../process/pretty-log.js'
import type { PlannedMember } from './plan.js'

export interface DevListener {
  /** Called for each line of the member's stdout and stderr. */
  line(member: PlannedMember, text: string): void
  serving(member: PlannedMember, pid: number): void
  ended(member: PlannedMember, how: string): void
}

export class DevMember {
  readonly #plan: PlannedMember
  readonly #listener: DevListener
  readonly #child: ChildProcess
  /** Resolves once the process has exited and all of its output has been forwarded. */
  readonly done: Promise<void>

  /** `program` is the executable and the arguments that precede the `leasehold` command. */
  constructor(plan: PlannedMember, program: readonly [string, ...string[]], listener: DevListener) {
    this.#plan = plan
    this.#listener = listener
    const [file, ...before] = program
    // A member exits when its IPC channel closes, so it cannot outlive this process.
    this.#child = spawn(file, [...before, ...plan.args], {
      stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
      env: environment(),
    })
    // The log has a `serving` event too, but not at every log level.
    this.#child.once('message', () => listener.serving(plan, this.#child.pid!))
    this.done = this.#watch()
  }

  stop(signal: NodeJS.Signals): void {
    this.#child.kill(signal)
  }

  async #watch(): Promise<void> {
    const { stdout, stderr } = this.#child
    createInterface({ input: stdout! }).on('line', (line) => this.#onLogLine(line))
    createInterface({ input: stderr! }).on('line', (line) => this.#listener.line(this.#plan, line))
    let how: string
    try {
      const [code, signal] = (await once(this.#child, 'close')) as [number | null, NodeJS.Signals | null]
      how = signal === null ? `with exit code ${code}` : `by ${signal}`
    } catch (error) {
      how = `before it started: ${(error as Error).message}`
    }
    this.#listener.ended(this.#plan, how)
  }

  #onLogLine(line: string): void {
    let text = line
    try {
      text = readable(line).trimEnd()
    } catch {
      // Not a JSON log line: forward it unchanged.
    }
    this.#listener.line(this.#plan, text)
  }
}

/** Drops LEASEHOLD_ variables: settings for a single server must not apply to every member. */
function environment(): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('LEASEHOLD_')))
}
