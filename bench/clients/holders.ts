/** Those who hold leases while others overload the cluster: a process of their own, and what it saw. */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import type { HoldersAsked, HoldersTold } from './holders.child.js'

const MAIN = fileURLToPath(new URL('./holders.child.js', import.meta.url))

export class Holders {
  readonly #child: ChildProcess
  /** Ends only when the process ends before its time, which nobody would answer for. */
  readonly #gone: Promise<never>

  private constructor() {
    this.#child = fork(MAIN, { stdio: 'inherit' })
    this.#gone = once(this.#child, 'exit').then(([code]) => {
      throw new Error(`the process of holders ended with ${code}`)
    })
    this.#gone.catch(() => {})
  }

  /** Resolves once all of them hold their leases. */
  static async start(asked: HoldersAsked): Promise<Holders> {
    const holders = new Holders()
    await holders.#answer(asked)
    return holders
  }

  /** What they saw since the last call. */
  async told(): Promise<HoldersTold> {
    return (await this.#answer('tell')) as HoldersTold
  }

  async #answer(message: HoldersAsked | 'tell'): Promise<unknown> {
    const answer = once(this.#child, 'message')
    this.#child.send(message)
    return (await Promise.race([answer, this.#gone]))[0]
  }

  close(): void {
    this.#child.kill('SIGKILL')
  }
}

/** So many good probes in a row say that a member is itself again. */
const IN_A_ROW = 10

/**
 * How long after a moment one more cycle was served soon again, and went on to be; NaN: it never was. Of several members, whose probes
 * come in turns, it is that of the last.
 */
export function backAfterMs(probes: HoldersTold['probes'], sinceMs: number, soonMs: number): number {
  const after = probes.filter(([atMs]) => atMs >= sinceMs).sort(([a], [b]) => a - b)
  let good = 0
  for (const [i, [, tookMs]] of after.entries()) {
    good = tookMs !== null && tookMs <= soonMs ? good + 1 : 0
    if (good === IN_A_ROW) return after[i - IN_A_ROW + 1]![0] - sinceMs
  }
  return Number.NaN
}
