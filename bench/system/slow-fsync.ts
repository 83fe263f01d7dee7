/**
 * Simulates a slow disk for one process, by delaying each of its fsyncs with strace. The main thread is not traced, so
 * the process is otherwise as fast as before. Needs Linux and strace.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'

const CALLS = ['fdatasync', 'fsync']

/** Returns why fsyncs cannot be delayed on this machine, or null if they can. */
export function slowFsyncUnavailable(): string | null {
  const probe = spawnSync('strace', ['-f', ...straceFlags(1), 'true'], { encoding: 'utf8' })
  if (probe.error !== undefined) return 'slow disks need strace'
  return probe.status === 0 ? null : `strace cannot trace here: ${probe.stderr.trim().split('\n')[0]}`
}

const straceFlags = (delayMs: number): string[] => [
  ...['-e', `trace=${CALLS.join(',')}`],
  ...CALLS.flatMap((call) => ['-e', `inject=${call}:delay_enter=${delayMs * 1_000}`]),
]

export class SlowFsync {
  readonly #strace: ChildProcess

  private constructor(strace: ChildProcess) {
    this.#strace = strace
  }

  /** Resolves once strace has attached, and each fsync takes `delayMs` longer. */
  static async begin(pid: number, delayMs: number): Promise<SlowFsync> {
    // Skip the main thread: it runs JavaScript and never syncs.
    const threads = readdirSync(`/proc/${pid}/task`).filter((id) => id !== String(pid))
    const strace = spawn('strace', [...threads.flatMap((id) => ['-p', id]), ...straceFlags(delayMs)], {
      stdio: ['ignore', 'ignore', 'pipe'],
    })
    const slow = new SlowFsync(strace)
    const [output] = (await Promise.race([once(strace.stderr!, 'data'), once(strace, 'exit')])) as [unknown]
    if (strace.exitCode !== null) throw new Error(`strace exited with ${strace.exitCode}: ${output}`)
    strace.stderr!.resume()
    return slow
  }

  /** Stops delaying fsyncs. Idempotent. */
  async end(): Promise<void> {
    if (this.#strace.exitCode !== null || this.#strace.signalCode !== null) return
    const exited = once(this.#strace, 'exit')
    this.#strace.kill('SIGTERM')
    await exited
  }
}
