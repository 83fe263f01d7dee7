/**
 * The guardian of a command: a small process in a session of its own, which ends the command when `leasehold run` cannot do
 * it any more, because it was killed (-9), or stands still while the lease runs out. This side starts it and tells it
 * again and again how long the lease lasts; what it does is in watchdog.child.ts.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import type { Kin } from './process-tree.js'

/** What it knows: line by line it is told a part of it, as JSON. */
export interface Charge extends Kin {
  readonly name: string
  readonly token: number
  readonly url: string
  /** What its questions need beside that. */
  readonly env: Readonly<Record<string, string>>
  /** Whether the lease goes back once the command has been ended. */
  readonly release: boolean
  /** When the lease ends, by steadyMs(). */
  readonly endMs: number
}

export class Watchdog {
  readonly #child: ChildProcess

  constructor(charge: Omit<Charge, 'endMs'>) {
    const { NODE_OPTIONS: _, ...env } = process.env
    const guard = fileURLToPath(new URL('./watchdog.child.js', import.meta.url))
    // Detached: what is sent to the group, and KILL and STOP above all, does not reach it.
    this.#child = spawn(process.execPath, [guard], {
      stdio: ['pipe', 'ignore', 'inherit'],
      detached: true,
      cwd: '/',
      env,
    })
    this.#child.on('error', () => undefined)
    this.#child.stdin?.on('error', () => undefined)
    this.#tell(charge)
  }

  /** The command has been started, as this process. */
  guards(pid: number): void {
    this.#tell({ pid })
  }

  /** The lease lasts for so long. It is told as a moment: the other side may be busy with its start. */
  lasts(remainingMs: number): void {
    this.#tell({ endMs: steadyMs() + remainingMs })
  }

  #tell(part: Partial<Charge>): void {
    this.#child.stdin?.write(`${JSON.stringify(part)}\n`)
  }

  /** Resolves once it is gone. Safe to call twice. */
  close(): Promise<void> {
    return end(this.#child)
  }
}

/** The same for all processes of a machine, and never set. */
export function steadyMs(): number {
  return Number(process.hrtime.bigint()) / 1e6
}

/** Kills a helper, and waits until it is gone, with whatever it inherited. Safe to call twice. */
export async function end(child: ChildProcess): Promise<void> {
  if (child.pid === undefined || child.exitCode !== null || child.signalCode !== null) return
  const gone = new Promise((resolve) => child.once('exit', resolve))
  child.kill('SIGKILL')
  await gone
}
