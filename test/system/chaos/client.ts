/**
 * A minimal cluster client over `RawSession`. It reconnects to a random member when its connection breaks or stalls,
 * and occasionally after a rejection. It keeps its session ID, so the cluster can deduplicate its retries.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { RawSession } from '../../support/raw-session.js'
import { StoppedError, type WorkerClient } from '../kill/workload.js'

/** How long a connection with pending requests may stay silent. Longer than any queue wait in the workloads. */
const SILENCE_MS_MAX = 4_000
const STALL_CHECK_INTERVAL_MS = 250
const CONNECT_MS_MAX = 2_000
const BACKOFF_MS = 20

export interface ChaosClientOptions {
  readonly name: string
  readonly number: number
  readonly urls: readonly string[]
  readonly random: () => number
}

export class ChaosClient implements WorkerClient {
  readonly name: string
  readonly #sessionId: string
  readonly #urls: readonly string[]
  readonly #random: () => number
  #session: RawSession | null = null
  #connecting: Promise<void> | null = null
  #seq = 0
  #stopped = false
  readonly #stallTimer: NodeJS.Timeout
  #received = 0
  #progressMs = performance.now()

  constructor({ name, number, urls, random }: ChaosClientOptions) {
    this.name = name
    this.#sessionId = number.toString(16).padStart(32, '0')
    this.#urls = urls
    this.#random = random
    this.#stallTimer = setInterval(() => this.#checkForStall(), STALL_CHECK_INTERVAL_MS)
  }

  nextSeq(): number {
    return ++this.#seq
  }

  async session(): Promise<RawSession> {
    while (!this.#stopped && !this.#session?.open) {
      this.#connecting ??= this.#connect().finally(() => {
        this.#connecting = null
      })
      await this.#connecting
    }
    if (this.#stopped) throw new StoppedError()
    return this.#session!
  }

  async backOff(): Promise<void> {
    if (this.#random() < 0.05) this.#session?.terminate()
    await sleep(BACKOFF_MS * (0.5 + this.#random()))
  }

  /** Makes one attempt to connect to a random member. */
  async #connect(): Promise<void> {
    const url = this.#urls[Math.floor(this.#random() * this.#urls.length)]!
    const connecting = RawSession.connect(url, this.name, this.#sessionId)
    const session = await Promise.race([connecting.catch(() => null), sleep(CONNECT_MS_MAX, null)])
    if (session !== null) {
      this.#session = session
      this.#progressMs = performance.now()
      return
    }
    // Close the connection if it opens after the timeout.
    connecting.then(
      (late) => late.terminate(),
      () => {},
    )
    await sleep(BACKOFF_MS)
  }

  #checkForStall(): void {
    const session = this.#session
    if (session === null || !session.open) return
    const nowMs = performance.now()
    if (session.pending === 0 || session.received !== this.#received) this.#progressMs = nowMs
    this.#received = session.received
    if (nowMs - this.#progressMs > SILENCE_MS_MAX) session.terminate()
  }

  /** Stops the workers: pending and future calls of `session` throw `StoppedError`. */
  stop(): void {
    this.#stopped = true
    clearInterval(this.#stallTimer)
    this.#session?.terminate()
  }
}
