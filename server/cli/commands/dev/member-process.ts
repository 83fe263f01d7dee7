/** The child process of one member of a local cluster. Forwards its output line by line. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import type { MemberMessage } from '../../process/parent-channel.js'
import { prettyLogLine } from '../../process/pretty-log.js'
import type { PlannedMember } from './plan.js'

export interface MemberListener {
  /** Called for each line of the member's stdout and stderr. */
  onLine(member: PlannedMember, text: string): void
  onServing(member: PlannedMember, pid: number): void
  onExit(member: PlannedMember, cause: string): void
}

export class MemberProcess {
  readonly #plan: PlannedMember
  readonly #listener: MemberListener
  readonly #child: ChildProcess
  /** Resolves once the process has exited and all of its output has been forwarded. */
  readonly done: Promise<void>
  /** Resolves once the member has first been ready to serve clients. */
  readonly ready: Promise<void>

  /** `program` is the executable and the arguments that precede the `leasehold` command. */
  constructor(plan: PlannedMember, program: readonly [string, ...string[]], listener: MemberListener) {
    this.#plan = plan
    this.#listener = listener
    const [file, ...programArgs] = program
    // A member exits when its IPC channel closes, so it cannot outlive this process.
    this.#child = spawn(file, [...programArgs, ...plan.args], {
      stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
      env: environment(),
    })
    // The log has a `serving` event too, but not at every log level.
    this.ready = new Promise((resolve) =>
      this.#child.on('message', (message: MemberMessage) =>
        'serving' in message ? listener.onServing(plan, this.#child.pid!) : resolve(),
      ),
    )
    this.done = this.#watch()
  }

  stop(signal: NodeJS.Signals): void {
    this.#child.kill(signal)
  }

  async #watch(): Promise<void> {
    const { stdout, stderr } = this.#child
    createInterface({ input: stdout! }).on('line', (line) => this.#onLogLine(line))
    createInterface({ input: stderr! }).on('line', (line) => this.#listener.onLine(this.#plan, line))
    let cause: string
    try {
      const [code, signal] = (await once(this.#child, 'close')) as [number | null, NodeJS.Signals | null]
      cause = signal === null ? `with exit code ${code}` : `by ${signal}`
    } catch (error) {
      cause = `before it started: ${(error as Error).message}`
    }
    this.#listener.onExit(this.#plan, cause)
  }

  #onLogLine(line: string): void {
    let text = line
    try {
      text = prettyLogLine(line).trimEnd()
    } catch {
      // Not a JSON log line: forward it unchanged.
    }
    this.#listener.onLine(this.#plan, text)
  }
}

/** Drops LEASEHOLD_ variables: settings for a single server must not apply to every member. */
function environment(): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('LEASEHOLD_')))
}
