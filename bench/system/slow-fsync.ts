/**
 * Makes the disk of one process slow: each of its syncs begins later, by strace. Only the threads that write are traced, so the process is as fast as before
 * in all else. Linux and strace are needed.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'

const CALLS = ['fdatasync', 'fsync']

/** Why no sync can be made slow here; null: it can. */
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

  /** Resolves once each sync takes so much longer. */
  static async begin(pid: number, delayMs: number): Promise<SlowSyncs> {
    // JavaScript runs in the first thread, which does not write.
    const threads = readdirSync(`/proc/${pid}/task`).filter((id) => id !== String(pid))
    const strace = spawn('strace', [...threads.flatMap((id) => ['-p', id]), ...faults(delayMs)], {
      stdio: ['ignore', 'ignore', 'pipe'],
    })
    const slow = new SlowSyncs(strace)
    const [said] = (await Promise.race([once(strace.stderr!, 'data'), once(strace, 'exit')])) as [unknown]
    if (strace.exitCode !== null) throw new Error(`strace ended with ${strace.exitCode}: ${said}`)
    strace.stderr!.resume()
    return slow
  }

  /** The disk is as it was. May be called twice. */
  async end(): Promise<void> {
    if (this.#strace.exitCode !== null || this.#strace.signalCode !== null) return
    const gone = once(this.#strace, 'exit')
    this.#strace.kill('SIGTERM')
    await gone
  }
}
