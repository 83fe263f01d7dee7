/** Thousands of clients that watch one pool, spread over a few child processes. */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import type { WatchersConfig, WatchersStats } from './pool-watchers.child.js'

const MAIN = fileURLToPath(new URL('./pool-watchers.child.js', import.meta.url))
const READY_MS_MAX = 120_000

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

export class PoolWatchers {
  readonly #children: readonly ChildProcess[]
  /** Rejects when a child exits, so that a request to it cannot hang. */
  readonly #exited: Promise<never>
  readonly count: number

  constructor(config: WatchersConfig, processes: number) {
    const each = Math.ceil(config.count / processes)
    this.count = each * processes
    this.#children = Array.from({ length: processes }, () => {
      const child = fork(MAIN, { stdio: 'inherit' })
      child.send({ ...config, count: each })
      return child
    })
    this.#exited = Promise.race(this.#children.map((child) => once(child, 'exit'))).then(([code]) => {
      throw new Error(`a pool watchers process exited with code ${code}`)
    })
    this.#exited.catch(() => {})
  }

  /** Returns the totals over all processes. */
  async stats(): Promise<WatchersStats> {
    const all = await Promise.all(
      this.#children.map(async (child) => {
        const reply = once(child, 'message')
        child.send('report')
        return (await Promise.race([reply, this.#exited]))[0] as WatchersStats
      }),
    )
    const sum = (select: (one: WatchersStats) => number) => all.reduce((total, one) => total + select(one), 0)
    return {
      frames: sum(({ frames }) => frames),
      bytes: sum(({ bytes }) => bytes),
      reads: sum(({ reads }) => reads),
      open: sum(({ open }) => open),
      dials: sum(({ dials }) => dials),
      versions: all.flatMap(({ versions }) => versions),
    }
  }

  /** Waits until all clients have this map version or a later one. Returns when the last got it (`Date.now()`). */
  async waitForVersion(version: number): Promise<number> {
    const untilMs = Date.now() + READY_MS_MAX
    for (;;) {
      const { versions } = await this.stats()
      const later = versions.filter(([one]) => one >= version)
      const clients = later.reduce((total, [, count]) => total + count, 0)
      if (clients >= this.count) return Math.max(...later.map(([, , lastMs]) => lastMs))
      if (Date.now() > untilMs) throw new Error(`only ${clients} of ${this.count} clients got map ${version} in time`)
      await sleep(200)
    }
  }

  close(): void {
    for (const child of this.#children) child.kill('SIGKILL')
  }
}
