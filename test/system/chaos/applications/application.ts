/** What the jobs of a Node application share: one client, the journal, and the state of the shutdown. */
import { createHash } from 'node:crypto'
import { openSync, writeSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Client, createClient, type Lease, LeaseholdError, LeaseLostError } from '@leasehold/client'
import { type ApplicationConfig, type Entry, nowMs } from './journal.js'

const HEARTBEAT_MS = 50
/** Shorter stalls are not recorded. */
const STALL_MS_MIN = 200

/** One attempt of a job, such as one call of `withLease`. */
export interface Attempt {
  readonly job: string
  readonly calledMs: number
  /** Nothing earlier can explain a failure. It advances while a lease is kept. */
  sinceMs: number
}

/** An application calls each job repeatedly, until it shuts down. */
export type Job = (app: Application, attempt: Attempt) => Promise<unknown>

export const isGivenUp = (reason: Lease['lost']): boolean => reason === 'released' || reason === 'transferred'

export class Application {
  readonly config: ApplicationConfig
  readonly client: Client
  /** The leases under which work is running. */
  readonly working = new Set<Lease>()
  /** Every call that can wait gets its signal. */
  readonly abort = new AbortController()
  stopping = false
  /** The length of its blocking steps, or 0. */
  blockMs = 0
  /** Whether those steps are the work under one lease, so that only `ensure()` can let the event loop run. */
  readonly blocksInWork: boolean
  readonly #journal: number
  #ids = 0
  #beatMs = nowMs()

  constructor(config: ApplicationConfig) {
    const { name, endpoints, ca, journal } = config
    this.config = config
    this.blocksInWork = config.seed % 2 === 0
    this.client = createClient({ endpoints, name, holder: name, ...(ca !== null && { tls: { ca } }) })
    this.#journal = openSync(journal, 'a')
    setInterval(() => this.#beat(), HEARTBEAT_MS).unref()
  }

  record(entry: Entry): void {
    this.#beat()
    writeSync(this.#journal, `${JSON.stringify(entry)}\n`)
  }

  nextId(): number {
    return ++this.#ids
  }

  /** Draws from [0, 1). `seededDraw` would load the test cluster, which doubles the time to start. */
  random(): number {
    return createHash('sha1').update(`${this.config.seed} ${this.nextId()}`).digest().readUInt32BE() / 2 ** 32
  }

  int(below: number): number {
    return Math.floor(this.random() * below)
  }

  pick<T>(items: readonly T[]): T {
    return items[this.int(items.length)]!
  }

  pause(meanMs: number): Promise<void> {
    return sleep(meanMs * (0.5 + this.random()))
  }

  block(): void {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, this.blockMs)
  }

  done({ job }: Attempt): void {
    this.record({ type: 'done', job })
  }

  /** Records an error, unless the application asked for it. Rethrows an error that no fault can explain. */
  failed({ job, sinceMs }: Attempt, error: unknown): void {
    if (!(error instanceof LeaseholdError) || error.code === 'INVALID_ARGUMENT') throw error
    if (error.code === 'LEASE_HELD') return
    if (this.stopping && (error.code === 'CLOSED' || error.code === 'ABORTED')) return
    if (this.stopping && error instanceof LeaseLostError && isGivenUp(error.reason)) return
    const message = `${error.code}: ${error.message}`
    this.record({ type: 'failure', job, fromMs: sinceMs, toMs: nowMs(), error: message })
  }

  /** Runs a job until the shutdown. */
  async repeat(name: string, job: Job, pauseMs: number): Promise<void> {
    while (!this.stopping) {
      const calledMs = nowMs()
      const attempt: Attempt = { job: name, calledMs, sinceMs: calledMs }
      await job(this, attempt).catch((error: unknown) => this.failed(attempt, error))
      await this.pause(pauseMs)
    }
  }

  #beat(): void {
    const [fromMs, toMs] = [this.#beatMs, nowMs()]
    this.#beatMs = toMs
    if (toMs - fromMs >= STALL_MS_MIN) this.record({ type: 'stall', fromMs, toMs })
  }
}
