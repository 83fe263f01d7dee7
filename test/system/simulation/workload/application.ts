/** An application that uses the shipped client. When its process ends, a new one runs the same programs. */
import type { Prng } from '../env/prng.js'
import { ApplicationProcess, type ProcessDeps } from './application-process.js'

export type Program = (process: ApplicationProcess) => Promise<void>

const RESTART_MS = 300
const RESTART_MS_MAX = 3_000

export class Application {
  /** Its holder name, which is the same in every process. */
  readonly name: string
  /** The TTL of all its leases, which also scales its faults. */
  readonly ttlMs: number
  /** Null between two processes. */
  process: ApplicationProcess | null = null
  readonly #sim: ProcessDeps
  readonly #programs: readonly Program[]
  readonly #rng: Prng
  #starts = 0
  #runningPrograms = 0

  constructor(sim: ProcessDeps, name: string, ttlMs: number, programs: readonly Program[], rng: Prng) {
    this.name = name
    this.ttlMs = ttlMs
    this.#sim = sim
    this.#programs = programs
    this.#rng = rng
  }

  /** Whether every program has returned, or its process has exited. */
  get isIdle(): boolean {
    return this.process === null || this.#runningPrograms === 0
  }

  start(): void {
    const { scheduler, invariants, finishing } = this.#sim
    if (finishing) return
    const onExit = (): void => {
      this.process = null
      scheduler.after(this.#rng.tailed(RESTART_MS, RESTART_MS_MAX), () => this.start())
    }
    const options = { name: `${this.name}.${++this.#starts}`, holder: this.name, ttlMs: this.ttlMs, onExit }
    const process = new ApplicationProcess(this.#sim, options, this.#rng.fork())
    this.process = process
    this.#runningPrograms = this.#programs.length
    for (const program of this.#programs)
      program(process).then(
        () => this.process === process && this.#runningPrograms--,
        (error: Error) => invariants.fail(`${process.name} threw: ${error.stack}`),
      )
  }
}
