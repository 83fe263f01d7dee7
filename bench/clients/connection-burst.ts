/** A thundering herd: thousands of library clients, spread over a few child processes, that connect at once. */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import type { BurstConfig, BurstStats, BurstTask } from './connection-burst.child.js'

const MAIN = fileURLToPath(new URL('./connection-burst.child.js', import.meta.url))
const PROCESSES = 2

export class ConnectionBurst {
  readonly #children: readonly ChildProcess[]
  /** Rejects when a child exits, so that a request to it cannot hang. */
  readonly #exited: Promise<never>

  private constructor() {
    this.#children = Array.from({ length: PROCESSES }, () =>
      fork(MAIN, { stdio: 'inherit', execArgv: ['--disable-warning=LeaseholdWarning'] }),
    )
    this.#exited = Promise.race(this.#children.map((child) => once(child, 'exit'))).then(([code]) => {
      throw new Error(`a connection burst process exited with code ${code}`)
    })
    this.#exited.catch(() => {})
  }

  /** Resolves once all clients are created and ready to connect. */
  static async start(urls: readonly string[], count: number, curve?: string): Promise<ConnectionBurst> {
    const burst = new ConnectionBurst()
    const all = Array.from({ length: count }, (_, i) => i)
    const numbersOf = (process: number) => all.filter((number) => number % PROCESSES === process)
    await Promise.all(burst.#children.map((child, i) => burst.#request(child, { urls, numbers: numbersOf(i), curve })))
    return burst
  }

  /** Connects all clients evenly over `withinMs`. Resolves once each has acquired its lease or given up. */
  connect(withinMs: number): Promise<BurstStats> {
    return this.#runTask({ withinMs })
  }

  /** Cuts all connections at once. Resolves once each client has renewed its lease or given up. */
  cut(): Promise<BurstStats> {
    return this.#runTask('cut')
  }

  async #request(child: ChildProcess, message: BurstConfig | BurstTask): Promise<unknown> {
    const reply = once(child, 'message')
    child.send(message)
    return (await Promise.race([reply, this.#exited]))[0]
  }

  async #runTask(task: BurstTask): Promise<BurstStats> {
    const all = (await Promise.all(this.#children.map((child) => this.#request(child, task)))) as BurstStats[]
    return {
      latenciesMs: all.flatMap(({ latenciesMs }) => latenciesMs),
      errors: all.flatMap(({ errors }) => errors),
      dials: all.reduce((sum, { dials }) => sum + dials, 0),
      lateMs: Math.max(...all.map(({ lateMs }) => lateMs)),
    }
  }

  close(): void {
    for (const child of this.#children) child.kill('SIGKILL')
  }
}
