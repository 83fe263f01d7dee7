/** A handle on the load generator's process (load.ts). */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFile, rm } from 'node:fs/promises'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { waitFor } from '../../support/until.js'
import { killAtExit } from './exit-hooks.js'
import type { LoadConfig, LoadFile, LoadProgress } from './load.js'

const LOAD = fileURLToPath(new URL('./load.js', import.meta.url))

export class LoadProcess {
  acknowledged: readonly number[] = []
  readonly #child: ChildProcess
  readonly #file: string
  readonly #progressMsMax: number
  #stderr = ''
  #allowancesInUse = false

  constructor(config: LoadConfig, progressMsMax: number) {
    this.#progressMsMax = progressMsMax
    this.#file = config.file
    this.#child = spawn(process.execPath, [LOAD, JSON.stringify(config)], { stdio: ['ignore', 'pipe', 'pipe'] })
    killAtExit(this.#child)
    this.#child.stderr!.on('data', (data) => {
      this.#stderr = (this.#stderr + data).slice(-4_096)
    })
    createInterface({ input: this.#child.stdout! }).on('line', (line) => {
      const progress = JSON.parse(line) as LoadProgress
      this.acknowledged = progress.acknowledged
      this.#allowancesInUse = progress.allowancesInUse
    })
  }

  get #alive(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null
  }

  /** The acknowledged writes of all clients. */
  get total(): number {
    return this.acknowledged.reduce((sum, count) => sum + count, 0)
  }

  async waitForWrites(count: number): Promise<void> {
    const enough = this.total + count
    await waitFor(`${count} more writes are acknowledged`, () => this.total >= enough)
  }

  /** Resolves once every client has had new writes acknowledged, and allowances are in use. Rejects after a while. */
  async waitForProgress(): Promise<void> {
    const endMs = performance.now() + this.#progressMsMax
    const before = this.acknowledged
    const behind = (): number[] => this.acknowledged.flatMap((count, i) => (count > (before[i] ?? 0) + 1 ? [] : [i]))
    while (!this.#allowancesInUse || behind().length > 0) {
      if (!this.#alive) throw new Error(`the load generator exited: ${this.#stderr}`)
      if (performance.now() > endMs)
        throw new Error(
          this.#allowancesInUse ? `no progress from clients ${behind().join(', ')}` : 'the allowances admitted nothing',
        )
      await sleep(50)
    }
  }

  /** Stops the process and returns its history. */
  async stop(): Promise<LoadFile> {
    const closed = once(this.#child, 'close')
    this.#child.kill('SIGTERM')
    await closed
    const history = JSON.parse(await readFile(this.#file, 'utf8')) as LoadFile
    await rm(this.#file)
    return history
  }

  async close(): Promise<void> {
    if (!this.#alive) return
    const closed = once(this.#child, 'close')
    this.#child.kill('SIGKILL')
    await closed
  }
}
