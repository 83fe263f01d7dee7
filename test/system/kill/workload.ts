/**
 * The workload of a kill test: workers that acquire, renew and release leases over a raw session in a closed loop.
 * When a connection breaks, a worker either retries with the same request token or abandons the request.
 */
import { ERRORS, OP, type Reply } from '@leasehold/protocol'
import { RawSession } from '../../support/raw-session.js'
import type { Outcome } from './history.js'
import type { Recorder, RequestSpec, TrackedRequest } from './recorder.js'

/** Thrown to stop a worker at the end of the test. */
export class StoppedError extends Error {}

/** The client interface that a worker uses. */
export interface WorkerClient {
  /** Waits for a connected session. Throws `StoppedError` once the client is stopped. */
  session(): Promise<RawSession>
  nextSeq(): number
  /** Called after a request was rejected without being executed. Resolves when it is time to retry. */
  backOff(): Promise<void>
}

/** A client whose session ID survives reconnects and server restarts. */
export class KillClient implements WorkerClient {
  readonly name: string
  readonly #sessionId: string
  #session: RawSession | null = null
  #stopped = false
  /** Callers that are waiting for a connection. */
  #waiting: (() => void)[] = []
  #seq = 0

  constructor(name: string, number: number) {
    this.name = name
    this.#sessionId = number.toString(16).padStart(32, '0')
  }

  async connect(url: string): Promise<void> {
    this.#session = await RawSession.connect(url, this.name, this.#sessionId)
    this.#wake()
  }

  /** Stops the workers: pending and future calls of `session` throw `StoppedError`. */
  stop(): void {
    this.#stopped = true
    this.#session?.terminate()
    this.#wake()
  }

  #wake(): void {
    for (const wake of this.#waiting.splice(0)) wake()
  }

  /** The number of requests in flight. */
  get pending(): number {
    return this.#session?.pending ?? 0
  }

  async session(): Promise<RawSession> {
    while (!this.#stopped && !this.#session?.open) await new Promise<void>((resolve) => this.#waiting.push(resolve))
    if (this.#stopped) throw new StoppedError()
    return this.#session!
  }

  nextSeq(): number {
    return ++this.#seq
  }

  async backOff(): Promise<void> {}
}

export interface LeaseWorkerOptions {
  readonly client: WorkerClient
  readonly recorder: Recorder
  readonly random: () => number
  readonly holder: string
  readonly ttlMs: number
}

/** Sends, retries and records the requests of one holder. Each method returns null if the outcome stays unknown. */
export class LeaseWorker {
  readonly holder: string
  readonly random: () => number
  readonly #client: WorkerClient
  readonly #recorder: Recorder
  readonly #ttlMs: number

  constructor(options: LeaseWorkerOptions) {
    this.#client = options.client
    this.#recorder = options.recorder
    this.random = options.random
    this.holder = options.holder
    this.#ttlMs = options.ttlMs
  }

  acquire(name: string, waitMs = 0, slots = 1): Promise<Outcome | null> {
    const seq = this.#client.nextSeq()
    let knownMs: number | null = null
    return this.#request({ op: 'acquire', name, holder: this.holder, slots }, (session, attempt) => {
      knownMs ??= session.welcome.clusterMs
      const fields = [
        seq,
        1,
        knownMs,
        name,
        this.holder,
        this.#ttlMs,
        waitMs,
        0,
        0,
        null,
        ...(slots > 1 ? [slots] : []),
      ]
      return session.send(OP.acquire, fields, attempt).last
    })
  }
  renew(name: string, token: number): Promise<Outcome | null> {
    const spec: RequestSpec = { op: 'renew', name, holder: this.holder, token }
    return this.#request(spec, (session, attempt) => session.send(OP.renew, [name, token], attempt).last)
  }
  release(name: string, token: number): Promise<Outcome | null> {
    const spec: RequestSpec = { op: 'release', name, holder: this.holder, token }
    return this.#request(spec, (session, attempt) => session.send(OP.release, [name, token], attempt).last)
  }
  transfer(name: string, token: number, to: string): Promise<Outcome | null> {
    const spec: RequestSpec = { op: 'transfer', name, holder: this.holder, token, to }
    return this.#request(spec, (session, attempt) => session.send(OP.transfer, [name, token, to], attempt).last)
  }

  async #request(
    spec: RequestSpec,
    send: (session: RawSession, attempt: number) => Promise<Reply>,
  ): Promise<Outcome | null> {
    let session = await this.#client.session()
    const request: TrackedRequest = this.#recorder.recordSend(spec)
    for (let attempt = 1; ; attempt++) {
      try {
        const reply = await send(session, attempt)
        if (reply.code === ERRORS.OUTCOME_UNKNOWN.wire) throw new Error('the member replied OUTCOME_UNKNOWN')
        const outcome = this.#recorder.recordReply(request, reply)
        if (outcome !== null) return outcome
        await this.#client.backOff()
      } catch (error) {
        if (error instanceof StoppedError) throw error
        // After a broken connection or OUTCOME_UNKNOWN, abandon half of the requests.
        if (this.random() < 0.5) return null
      }
      session = await this.#client.session()
      this.#recorder.recordRetry(request)
    }
  }
}

/** Repeatedly acquires, renews and releases an uncontended lease. Switches to a new name if its state is unknown. */
export async function runUncontendedWorker(worker: LeaseWorker, prefix: string): Promise<never> {
  for (let turn = 0; ; turn++) {
    const name = `${prefix}/${turn}`
    for (let grants = 0; grants < 50; grants++) {
      const grant = await worker.acquire(name)
      if (grant?.kind !== 'granted') break
      let held = true
      for (let renewals = Math.floor(worker.random() * 3); renewals > 0 && held; renewals--)
        held = (await worker.renew(name, grant.token))?.kind === 'granted'
      if (!held) break
      // Let some leases expire.
      if (worker.random() < 0.05 || (await worker.release(name, grant.token)) === null) break
    }
  }
}

/** Repeatedly waits for a contended lease, claims it, and then releases it or transfers it to a contender. */
export async function runContender(worker: LeaseWorker, name: string, contenders: readonly string[]): Promise<never> {
  for (;;) {
    const first = await worker.acquire(name, 2_000)
    if (first === null || first.kind === 'ended' || first.kind === 'rejected' || first.kind === 'lost') continue
    const { token } = first
    if (first.kind === 'offered' && (await worker.renew(name, token))?.kind !== 'granted') continue
    if (worker.random() < 0.5 && (await worker.renew(name, token))?.kind !== 'granted') continue
    const to = contenders[Math.floor(worker.random() * contenders.length)]!
    const transfer = worker.random() < 0.3 ? await worker.transfer(name, token, to) : null
    if (transfer?.kind !== 'ended') await worker.release(name, token)
  }
}
