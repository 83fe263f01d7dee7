/** Lease holders that run in a child process while other clients overload the cluster. */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import type { HoldersConfig, HoldersStats } from './holders.child.js'

const MAIN = fileURLToPath(new URL('./holders.child.js', import.meta.url))

export class Holders {
  readonly #child: ChildProcess
  /** Rejects when the child exits, so that a request to it cannot hang. */
  readonly #exited: Promise<never>

  private constructor() {
    this.#child = fork(MAIN, { stdio: 'inherit' })
    this.#exited = once(this.#child, 'exit').then(([code]) => {
      throw new Error(`the lease holders process exited with code ${code}`)
    })
    this.#exited.catch(() => {})
  }

  /** Resolves once all leases are held. */
  static async start(config: HoldersConfig): Promise<Holders> {
    const holders = new Holders()
    await holders.#request(config)
    return holders
  }

  /** Returns the statistics since the previous call. */
  async takeStats(): Promise<HoldersStats> {
    return (await this.#request('report')) as HoldersStats
  }

  async #request(message: HoldersConfig | 'report'): Promise<unknown> {
    const reply = once(this.#child, 'message')
    this.#child.send(message)
    return (await Promise.race([reply, this.#exited]))[0]
  }

  close(): void {
    this.#child.kill('SIGKILL')
  }
}

/** A member has recovered after this many consecutive good probes. */
const RECOVERY_PROBES = 10

/**
 * Time from `sinceMs` to the start of the first run of good probes, or NaN if there is none. A probe is good if it took
 * at most `thresholdMs`. Probes of several members are interleaved, so the last member to recover decides.
 */
export function recoveryMs(probes: HoldersStats['probes'], sinceMs: number, thresholdMs: number): number {
  const after = probes.filter(([atMs]) => atMs >= sinceMs).sort(([a], [b]) => a - b)
  let good = 0
  for (const [i, [, tookMs]] of after.entries()) {
    good = tookMs !== null && tookMs <= thresholdMs ? good + 1 : 0
    if (good === RECOVERY_PROBES) return after[i - RECOVERY_PROBES + 1]![0] - sinceMs
  }
  return Number.NaN
}
