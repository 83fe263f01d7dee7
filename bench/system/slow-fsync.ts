/**
 * Simulates a slow disk for one process, by delaying each of its fsyncs with strace. The main thread is not traced, so
 * the process is otherwise as fast as before. Needs Linux and strace.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'

const CALLS = ['fdatasync', 'fsync']

/** Returns why fsyncs cannot be delayed on this machine, or null if they can. */
export function slowSyncsMissing(): string | null {
  const tried = spawnSync('strace', ['-f', ...faults(1), 'true'], { encoding: 'utf8' })
  if (tried.error !== undefined) return 'slow disks need strace'
  return tried.status === 0 ? null : `strace cannot trace here: ${tried.stderr.trim().split('\n')[0]}`
}

const faults = (delayMs: number): string[] => [
  ...['-e', `trace=${CALLS.join(',')}`],
  ...CALLS.flatMap((call) => ['-e', `inject=${call}:delay_enter=${delayMs * 1_000}`]),
]

export class SlowSyncs {
  readonly #strace: ChildProcess

  private constructor(strace: ChildProcess) {
    this.#strace = strace
  }

  /** Resolves once strace has attached, and each fsync takes `delayMs` longer. */
  static async begin(pid: number, delayMs: number): Promise<SlowSyncs> {
    // Skip the main thread: it runs JavaScript and never syncs.
    const threads = readdirSync(`/proc/${pid}/task`).filter((id) => id !== String(pid))
    const strace = spawn('strace', [...threads.flatMap((id) => ['-p', id]), ...faults(delayMs)], {
      stdio: ['ignore', 'ignore', 'pipe'],
    })
    const slow = new SlowSyncs(strace)
    const [said] = (await Promise.race([once(strace.stderr!, 'data'), once(strace, 'exit')])) as [unknown]
    if (strace.exitCode !== null) throw new Error(`strace exited with ${strace.exitCode}: ${said}`)
    strace.stderr!.resume()
    return slow
  }

  /** Stops delaying fsyncs. Idempotent. */
  async end(): Promise<void> {
    if (this.#strace.exitCode !== null || this.#strace.signalCode !== null) return
    const gone = once(this.#strace, 'exit')
    this.#strace.kill('SIGTERM')
    await gone
  }
}
