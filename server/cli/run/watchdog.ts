/**
 * Parent side of the watchdog: a small process in its own session that terminates the command if `leasehold run` is
 * killed (-9), or is stopped while the lease runs out. This side starts it and keeps sending it the lease's expiry. The
 * process itself is watchdog.child.ts.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import type { Env } from '../framework/environment.js'
import type { TreeRoot } from './process-tree.js'

/** What the watchdog knows. The parent sends partial updates as JSON lines. */
export interface WatchdogState extends TreeRoot {
  readonly name: string
  readonly token: number
  /** Whether the lease can have other holders. */
  readonly shared: boolean
  readonly url: string
  /** Environment for the watchdog's own requests to the cluster. */
  readonly env: Env
  /** Whether the lease may be freed at once after terminating the command. */
  readonly release: boolean
  /**
   * Present if the release can report the run as failed. The lease must then stay held until `keepUntilMs`, on the
   * `monotonicMs` clock. The report is repeated for `forMs`.
   */
  readonly report?:
    | { readonly keepUntilMs: number; readonly forMs: number; readonly clusterId: string | undefined }
    | undefined
  /** When the lease expires, on the `monotonicMs` clock. */
  readonly endMs: number
}

export class Watchdog {
  readonly #child: ChildProcess

  constructor(state: Omit<WatchdogState, 'endMs'>) {
    const { NODE_OPTIONS: _, ...env } = process.env
    const script = fileURLToPath(new URL('./watchdog.child.js', import.meta.url))
    // Detached, so that signals to the process group, above all SIGKILL and SIGSTOP, do not reach it.
    this.#child = spawn(process.execPath, [script], {
      stdio: ['pipe', 'ignore', 'inherit'],
      detached: true,
      cwd: '/',
      env,
    })
    this.#child.on('error', () => undefined)
    this.#child.stdin?.on('error', () => undefined)
    this.#send(state)
  }

  /** Reports the command's PID once it has started. */
  setPid(pid: number): void {
    this.#send({ pid })
  }

  /** Reports the lease's remaining time. It is sent as a deadline, because the watchdog may still be starting. */
  reportRemaining(remainingMs: number): void {
    this.#send({ endMs: monotonicMs() + remainingMs })
  }

  #send(update: Partial<WatchdogState>): void {
    this.#child.stdin?.write(`${JSON.stringify(update)}\n`)
  }

  /** Resolves once the watchdog has exited. Safe to call twice. */
  close(): Promise<void> {
    return killAndWait(this.#child)
  }
}

/** A monotonic clock that all processes on the machine share. */
export function monotonicMs(): number {
  return Number(process.hrtime.bigint()) / 1e6
}

/** Kills a helper process and waits for its exit, which closes the files that it inherited. Safe to call twice. */
export async function killAndWait(child: ChildProcess): Promise<void> {
  if (child.pid === undefined || child.exitCode !== null || child.signalCode !== null) return
  const gone = new Promise((resolve) => child.once('exit', resolve))
  child.kill('SIGKILL')
  await gone
}
