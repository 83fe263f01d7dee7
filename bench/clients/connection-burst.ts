/** Thousands of clients of the library that come at once, over a few processes. */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import type { GuestsAsked, GuestsTask, GuestsTold } from './connection-burst.child.js'

const MAIN = fileURLToPath(new URL('./connection-burst.child.js', import.meta.url))
const PROCESSES = 2

export class ConnectionBurst {
  readonly #children: readonly ChildProcess[]
  /** Ends only by a process that ended before its time, which nobody would answer for. */
  readonly #gone: Promise<never>

  private constructor() {
    this.#children = Array.from({ length: PROCESSES }, () =>
      fork(MAIN, { stdio: 'inherit', execArgv: ['--disable-warning=LeaseholdWarning'] }),
    )
    this.#gone = Promise.race(this.#children.map((child) => once(child, 'exit'))).then(([code]) => {
      throw new Error(`a process of guests ended with ${code}`)
    })
    this.#gone.catch(() => {})
  }

  /** Resolves once all of them could come. */
  static async start(urls: readonly string[], count: number, curve?: string): Promise<ConnectionBurst> {
    const guests = new ConnectionBurst()
    const all = Array.from({ length: count }, (_, i) => i)
    const numbersOf = (process: number) => all.filter((number) => number % PROCESSES === process)
    await Promise.all(guests.#children.map((child, i) => guests.#answer(child, { urls, numbers: numbersOf(i), curve })))
    return guests
  }

  /** All of them come, evenly over this time. Resolves once each has its lease, or has given up. */
  come(withinMs: number): Promise<GuestsTold> {
    return this.#ask({ withinMs })
  }

  /** Their connections end, all at once. Resolves once each has heard of its lease again, or has given up. */
  cut(): Promise<GuestsTold> {
    return this.#ask('cut')
  }

  async #answer(child: ChildProcess, message: GuestsAsked | GuestsTask): Promise<unknown> {
    const answer = once(child, 'message')
    child.send(message)
    return (await Promise.race([answer, this.#gone]))[0]
  }

  async #ask(task: GuestsTask): Promise<GuestsTold> {
    const all = (await Promise.all(this.#children.map((child) => this.#answer(child, task)))) as GuestsTold[]
    return {
      tookMs: all.flatMap(({ tookMs }) => tookMs),
      troubles: all.flatMap(({ troubles }) => troubles),
      dials: all.reduce((sum, { dials }) => sum + dials, 0),
      lateMs: Math.max(...all.map(({ lateMs }) => lateMs)),
    }
  }

  close(): void {
    for (const child of this.#children) child.kill('SIGKILL')
  }
}
